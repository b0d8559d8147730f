"""The cluster's part in `corolistener drill`: whether a node may be taken down, and what ends when the command has gone."""
