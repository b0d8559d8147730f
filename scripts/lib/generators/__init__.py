"""The code of scripts/pages and scripts/docs."""
