"""Builds and plays runs: stories, random seeds, aimed runs, and the shrinking of a failed run."""
