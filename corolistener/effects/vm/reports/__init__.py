"""Turns the reads of libvirt into the reports that the core gets. Nothing here calls libvirt."""
