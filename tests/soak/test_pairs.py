# SPDX-License-Identifier: Apache-2.0
"""The soak test leaves out no pair of features without a reason. These tests start no server."""
import random

import soak  # noqa: F401 This import adds tests/matrix to the module path.
import pairs
from configuration import Configuration
from pairs import FEATURES, StepChooser, pairs_of

CONFIGURATIONS = [Configuration.choose(random.Random(seed)) for seed in range(300)]


def test_each_pair_can_be_drawn_or_has_a_reason():
    drawable, seen = set(), set()
    for configuration in CONFIGURATIONS:
        background = pairs.background_of(configuration)
        drawable |= pairs_of(background)
        if not seen.issuperset(background):  # Otherwise the steps add no pair.
            drawable |= StepChooser(configuration).possible_pairs()
        seen.update(background)
    apart = {pair for pair in pairs_of(FEATURES) if pairs.why_apart(*pair)}
    assert pairs_of(FEATURES) - drawable - apart == set()
    assert apart & drawable == set()


def test_each_reason_names_existing_features():
    named = {feature for left, right, _ in pairs.APART for feature in left + right}
    assert {feature for feature in named if not feature.endswith(" *")} <= set(FEATURES)


def test_the_chooser_prefers_new_pairs_until_it_has_drawn_all():
    """Only one step in five has two operations, and about 250 such pairs exist."""
    chooser, rng = StepChooser(CONFIGURATIONS[0]), random.Random(1)
    for _ in range(1500):
        chooser.choose(rng, has_faults=True)
    without_step = pairs_of(chooser.background) | pairs.disaster_pairs(chooser.background)
    assert chooser.possible_pairs() - without_step == chooser.drawn


def test_a_run_names_the_pairs_that_it_has_not_reached():
    possible = pairs_of(["mode raft", "operation drain", "fault kill"])
    count, unused, missed = pairs.describe_unreached(
        possible, possible - pairs_of(["operation drain", "fault kill"]))
    assert count == "reached 2 of this configuration's 3 pairs"
    assert "fault pause" in unused and "mode raft" not in unused
    assert missed == "fault kill did not meet: operation drain"
