"""The commands that install, list and call hooks, and the hooks that talk to VMmanager."""
