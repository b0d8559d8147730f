"""The commands that explain the past: events, incidents, reasons and journals."""
