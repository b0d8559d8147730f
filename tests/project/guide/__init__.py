"""Types the commands of docs/guide on the two clusters of the README, in the simulator."""
