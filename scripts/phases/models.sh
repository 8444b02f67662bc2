# shellcheck shell=bash
# SPDX-License-Identifier: Apache-2.0
# The phase that checks the Python models in tests/model.

phase_model() {
    local model=tests/model/multi model_search=(--seconds 5 --seed 1)
    if [ "$long" = yes ]; then
        model_search=(--seconds 120 --seed "$fresh_seed")
        echo "random searches: ${model_search[*]}"
    fi
    expect "each rule of MODE multi is needed" /usr/bin/python3 $model/cases.py
    expect "random MODE multi histories pass" /usr/bin/python3 $model/search.py "${model_search[@]}"
    expect "a concurrent TTL extension restores a collection" /usr/bin/python3 $model/expiry.py
    expect "one write removes or hides a collection" /usr/bin/python3 $model/mass.py
    expect "a distant write reaches each region once" /usr/bin/python3 $model/relay.py
    expect "a MODE multi feed cursor has no silent gap" /usr/bin/python3 $model/feed.py
    model=tests/model/txn
    expect "each rule of transactions and locks is needed" /usr/bin/python3 $model/cases.py
    expect "random transactions pass" /usr/bin/python3 $model/search.py "${model_search[@]}"
    model=tests/model/reshard
    expect "each rule of resharding is needed" /usr/bin/python3 $model/cases.py
    expect "all short reshardings pass" /usr/bin/python3 $model/exhaustive.py
    expect "a new leader continues a resharding" /usr/bin/python3 $model/resume.py
    model=tests/model/paxos
    expect "each rule of Paxos keyspaces is needed" /usr/bin/python3 $model/cases.py
    expect "random MODE paxos histories pass" /usr/bin/python3 $model/search.py "${model_search[@]}"
    [ "$long" = yes ] || return 0
    expect "all MODE multi histories of 4 steps pass" \
        /usr/bin/python3 tests/model/multi/exhaustive.py --length 4
    expect "the exhaustive search of transactions passes" \
        /usr/bin/python3 tests/model/txn/exhaustive.py --more 1
    expect "all longer reshardings pass" /usr/bin/python3 tests/model/reshard/exhaustive.py --long
    expect "the exhaustive search of MODE paxos passes" /usr/bin/python3 $model/exhaustive.py
}
