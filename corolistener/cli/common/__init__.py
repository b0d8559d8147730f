"""What the commands share: the parser, the session with the daemon, waiting, and the texts of answers."""
