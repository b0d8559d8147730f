"""One migration file for each version of the schema. A file must never be changed after its release."""
