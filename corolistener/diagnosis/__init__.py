"""Decides what is wrong with the cluster. Rules turn the daemon's answers into problems, and every view only lays them out."""
