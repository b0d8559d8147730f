"""Programs that control other systems for the daemon. Each runs in a process of its own."""
