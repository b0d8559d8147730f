"""The log as a format: the catalogue of codes, the form of a line, and the generated pages."""
