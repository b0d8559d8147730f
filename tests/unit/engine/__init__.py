"""Tests of the engine: lanes, pump and journal, called step by step."""
