"""The tests of the repository itself: its structure, pages, shipped files and scripts."""
