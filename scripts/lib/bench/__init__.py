"""The code of scripts/demo and scripts/bench: timestamps from independent witnesses, timelines, figures. Figures are printed;
no test checks them."""
