"""`corolistener mirror`: the life of a mirrored disk."""
