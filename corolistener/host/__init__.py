"""Tools for the local machine that effects and commands share: files, threads, programs, names and systemd."""
