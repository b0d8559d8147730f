"""What `scripts/test all` has run, so that it can be resumed, and so that `scripts/release` knows what is tested."""
