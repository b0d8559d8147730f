"""Handles operator requests, and tracks the requests that still wait for an answer."""
