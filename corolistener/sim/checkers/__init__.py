"""The rules that every run must keep, by topic. `checker` runs all of them."""
