"""Plugins and strategies that the tests of several folders use."""
