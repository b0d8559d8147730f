"""The files of xapi mode: xhad.conf, the state file, and the snapshot from which the query is answered."""
