"""Tests of the effects with a real kernel, file system and processes."""
