"""The allowances of this checkout. The judges also play earlier releases, whose package has no such list."""

import runpy
from pathlib import Path

Allowance = runpy.run_path(str(Path(__file__).parents[2] / "corolistener/sim/allowances.py"))["Allowance"]
