"""Builds and plays runs: stories and random seeds."""
