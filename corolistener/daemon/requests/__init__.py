"""Answers the requests of operators."""
