# SPDX-License-Identifier: Apache-2.0
"""The source dies under load. Its promoted standby and its restores equal a state that it had."""
import os
import random
import subprocess
import sys

import pytest

from cluster import ROOT
from retries import require


@pytest.mark.long
def test_the_standby_and_the_backup_survive_the_loss_of_the_source():
    """Runs only the last step of the soak test, tests/soak/disaster.py."""
    seed = os.environ.get("SENNIT_SOAK_SEED") or str(random.randrange(1_000_000))
    soak = os.path.join(ROOT, "tests", "soak", "soak.py")
    done = subprocess.run([sys.executable, soak, "--seed", seed, "--minutes", "0"], check=False)
    # A retry with another seed would hide the failure.
    require(done.returncode == 0, f"soak.py --seed {seed} --minutes 0 has failed")
