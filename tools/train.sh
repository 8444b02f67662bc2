#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# Usage: train.sh PROGRAM STAMP
#
# Runs two workloads on servers of the instrumented binary PROGRAM, to collect the profile for
# profile-guided optimization: train_apps.py imitates applications, and `sennit bench` adds many
# concurrent clients and large collections. The build runs this script in the build directory.
# PROGRAM writes its counters to profile/, and the script writes the header file STAMP at the end.
# Code that the workloads do not execute is compiled as it would be without a profile.
#
# If the training fails, the script prints a notice, removes the partial profile and still
# succeeds, so that the build continues without a profile. TRAIN_TIMEOUT limits each step, in
# seconds.
set -uo pipefail

sennit=$(realpath "${1:?usage: train.sh PROGRAM STAMP}")
stamp=${2:?usage: train.sh PROGRAM STAMP}
work=$PWD/training
keys=30000 # Enough for collection trees with three levels of pages.
timeout_s=${TRAIN_TIMEOUT:-120}
cluster=

stop() {
    if [ -n "$cluster" ] && kill -TERM "$cluster" 2>/dev/null; then # It may have exited already.
        timeout "$timeout_s" tail -s 0.1 -f --pid "$cluster" /dev/null ||
            kill -KILL "$cluster" || true
    fi
    wait
    cluster=
    rm -rf "$work"
}

# start NODES: starts a cluster and waits until it is ready, so that no request can reach another
# program that uses the same ports.
start() {
    local port=$((12000 + RANDOM % 9000)) deadline=$((SECONDS + timeout_s))
    mkdir "$work"
    "$sennit" up --nodes "$1" --dir "$work/data" --port $port --http off >"$work/said" &
    cluster=$!
    until grep -qsw ready "$work/said"; do
        kill -0 $cluster
        [ $SECONDS -le $deadline ] || { echo "the servers did not become ready"; false; }
        sleep 0.1
    done
    servers=$(seq -s , -f '127.0.0.1:%g' $port $((port + $1 - 1)))
    timeout --foreground "$timeout_s" \
        "$sennit" keyspace alter cache DURABILITY memory --server "${servers%%,*}"
}

applications() {
    local ports=${servers//127.0.0.1:/}
    # shellcheck disable=SC2086
    timeout --foreground "$timeout_s" "$(dirname "$0")/train_apps.py" "$1" ${ports//,/ }
}

ask() {
    timeout --foreground "$timeout_s" "$sennit" bench --server "$servers" --keys $keys "$@"
}

# load REQUESTS OPTION...: sends REQUESTS pipelined requests, then an eighth as many without
# pipelining.
load() {
    ask --pipeline 16 --requests "$1" "${@:2}"
    ask --requests $(($1 / 8)) "${@:2}"
}

strings() {
    local keyspace
    ask --keyspace cache --fill --pipeline 16 --requests 1
    load $((4 * $1)) --keyspace cache --mix get=3,set=3,incr,del
    for keyspace in bank config cart; do
        load $(($1 / 2)) --keyspace $keyspace --mix get,set
    done
    load $(($1 / 4)) --keyspace cache --commands 'SET __key__ __data__ EX 600; TTL __key__'
    load $(($1 / 8)) --commands 'MULTI; INCR {a}__key__; SET {a}x__key__ __data__; EXEC'
}

# Sends commands as a user with key patterns, so that the permission check is optimized too.
restricted() {
    echo training >"$work/password"
    ask --clients 1 --requests 1 --commands 'ACL SETUSER app on >training ~bank:* ~cache:* +@all'
    load "$1" --user app --password-file "$work/password" --keyspace cache --mix get,set
}

collections() {
    local commands
    while read -r commands; do
        load "$1" --commands "${commands//@/cache:}"
    done <<'END'
HSET @hash __key__ __key__; HGET @hash __key__
JSON.SET @j__key__ $ {} NX; JSON.SET @j__key__ $.n __number__; JSON.GET @j__key__ $.n
HSET @h__key__ a __key__ b __number__; HINCRBY @h__key__ n 1; HGETALL @h__key__
SADD @set __key__; SISMEMBER @set __key__
SREM @set __key__; SADD @set __key__
ZADD @board __number__ __key__; ZRANK @board __key__; ZRANGE @board __number__ __ninth__
LPUSH @list __key__
LPUSH @list __key__; RPOP @list
XADD @stream * f __key__
END
}

waiting() {
    local at_once
    for at_once in 1 16; do
        ask --clients 2 --pipeline $at_once --requests $(($1 / 8)) --commands 'BLPOP cache:q 0' &
        ask --clients 1 --pipeline $at_once --requests $(($1 / 8)) --commands 'LPUSH cache:q job'
        wait $!
    done
}

train() (
    set -e
    trap stop EXIT
    rm -rf profile "$work"
    for nodes in 1 3; do
        start $nodes
        applications $((2 * keys / nodes / nodes))
        strings $((keys / nodes / nodes / 2))
        restricted $((keys / nodes / nodes / 2))
        collections $((keys / nodes / 2))
        waiting $((keys / nodes))
        stop
    done
    [ -n "$(find profile -name '*.gcda')" ] # Fail unless the servers wrote a profile.
)

trap 'exit 130' INT TERM

# Try three times, because a port may be in use, or a busy machine may cause a leader change.
for _ in 1 2 3; do
    train >training.log 2>&1 # Not inside `if`, which would disable set -e.
    # shellcheck disable=SC2181
    if [ $? -eq 0 ]; then
        echo "/* Rewriting this file makes the build recompile the server with the new profile. */" >"$stamp"
        exit 0
    fi
done
rm -rf profile
tail -n 20 training.log >&2
echo "train.sh: the training failed (see $PWD/training.log), so the server is built without a" \
    "profile. It works the same but is slower with pipelines. To train again, remove" \
    "$(realpath "$stamp") and build again." >&2
echo '#pragma GCC diagnostic ignored "-Wmissing-profile"' >"$stamp"
