# shellcheck shell=bash
# SPDX-License-Identifier: Apache-2.0
# The phases that check the Python models in tests/model.

phase_model() {
    local model=tests/model/multi model_search=(--seconds 5 --seed 1)
    if [ "${1:-}" = long ]; then
        model_search=(--seconds 60 --seed "$fresh_seed")
        echo "random searches: ${model_search[*]}"
    fi
    expect "each rule of MODE multi is needed" /usr/bin/python3 $model/cases.py
    expect "random MODE multi histories pass" /usr/bin/python3 $model/search.py "${model_search[@]}"
    expect "a concurrent TTL extension restores a collection" /usr/bin/python3 $model/expiry.py
    expect "an increment says nothing about the TTL" /usr/bin/python3 $model/lifetimes.py
    expect "one write removes or hides a collection" /usr/bin/python3 $model/mass.py
    expect "the longer TTL of a hash field wins" /usr/bin/python3 $model/field_ttl.py
    expect "an eviction loses against concurrent writes" /usr/bin/python3 $model/eviction.py
    expect "concurrent list inserts are all kept" /usr/bin/python3 $model/positions.py
    expect "a consumer group delivers every entry" /usr/bin/python3 $model/streams.py
    expect "concurrent edits of a JSON document merge" /usr/bin/python3 $model/documents.py
    expect "a distant write reaches each region once" /usr/bin/python3 $model/relay.py
    expect "a MODE multi feed cursor has no silent gap" /usr/bin/python3 $model/feed.py
    model=tests/model/txn
    expect "each rule of transactions and locks is needed" /usr/bin/python3 $model/cases.py
    expect "random transactions pass" /usr/bin/python3 $model/search.py "${model_search[@]}"
    expect "a cut has all or none of a transaction" /usr/bin/python3 $model/times.py
    expect "an attached key ends with its lock" /usr/bin/python3 $model/attach.py
    model=tests/model/reshard
    expect "each rule of resharding is needed" /usr/bin/python3 $model/cases.py
    expect "all short reshardings pass" /usr/bin/python3 $model/exhaustive.py
    expect "a new leader continues a resharding" /usr/bin/python3 $model/resume.py
    expect "a MODE multi source is sealed" /usr/bin/python3 $model/seal_multi.py
    expect "a MODE paxos source is sealed" /usr/bin/python3 $model/seal_paxos.py
    model=tests/model/paxos
    expect "each rule of Paxos keyspaces is needed" /usr/bin/python3 $model/cases.py
    expect "random MODE paxos histories pass" /usr/bin/python3 $model/search.py "${model_search[@]}"
    expect "any witness can continue a MODE paxos feed" /usr/bin/python3 $model/feed.py
}

# phase_exhaustive MODEL checks every scenario of one model up to a size.
phase_exhaustive() {
    local size=()
    case $1 in
    multi) size=(--length 4) ;;
    txn) size=(--more 1) ;;
    reshard) size=(--long) ;;
    esac
    expect "the exhaustive search of tests/model/$1 passes" \
        /usr/bin/python3 "tests/model/$1/exhaustive.py" "${size[@]}"
}
