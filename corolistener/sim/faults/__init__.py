"""What can go wrong in a simulated cluster, by topic. `registry` lists all faults and conditions."""
