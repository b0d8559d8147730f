"""The control sockets: their server, its connections and sessions, and the limits of clients."""
