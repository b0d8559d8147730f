"""Runs one core: feeds it events, executes its actions and records a journal. This package uses neither asyncio nor a clock."""
