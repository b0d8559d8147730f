"""The daemon as a process: its log, its clock and systemd."""
