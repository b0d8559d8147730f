"""Truth tables of the pure decisions: one text file for each decision, read by one small test."""
