"""The cloud IP: holds, drops and announces it, and detects other machines that use it. IPv4 and IPv6."""
