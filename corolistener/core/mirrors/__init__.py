"""Which copy of a mirrored disk counts, and what each host does with its own (safety rule 52)."""
