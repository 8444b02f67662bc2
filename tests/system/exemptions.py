# SPDX-License-Identifier: Apache-2.0
"""Marks the exemptions of the checkers. tests/exemptions.def defines the term and lists them."""


def exempt(name, condition):
    """Returns `condition`, under which the exemption `name` applies.

    `name` must be a string literal, which tools/exemptions.py compares with the list.
    """
    return bool(condition)
