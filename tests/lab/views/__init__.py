"""The views of a cluster, crossed with everyday troubles."""
