"""May this host live on? `needs` is the table, `feeding` acts on its answer, and `device` stops and arms the watchdog."""
