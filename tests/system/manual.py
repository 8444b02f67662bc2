# SPDX-License-Identifier: Apache-2.0
"""Runs the examples of one page of the manual: python3 tests/system/manual.py PAGE.

The page runs in its own network and process namespaces, so the examples use the printed ports and
leave no process behind. The examples run in order in one shell and one temporary directory, beside
the cluster of `sennit up`. The language of a fenced block decides how the block is tested:

    console      Each "$ command" is executed. The lines after it are the expected output, in which
                 "..." matches any text. A command without printed output only has to succeed.
                 Consecutive "127.0.0.1:PORT> command" lines share one redis-cli connection.
    python,      The program must succeed. If an `output` block follows, the program must print
    javascript   exactly that.
    sh           Only scripts/ and bench/ commands, which CI and the benchmarks exercise.
    text, mermaid, lua, ini    These are not commands.

HTML comments control the test without appearing on the page:

    <!-- example: no cluster -->       The page starts its own servers.
    <!-- example: production cluster -->   The page runs beside the cluster described below.
    <!-- example: run COMMAND -->      Runs a command. `eventually COMMAND` polls until success.
    <!-- example: background -->       The next block's commands run as if in other terminals.
    <!-- example: eventually -->       The next block's commands only read, and are repeated until
                                       replication has produced the printed output.
    <!-- example: tested by FILE -->   The named test runs the next block.

The production cluster is the result of steps 3 to 5 of docs/operations/production.md. The examples
run on the administration machine, which has the directory `prod` and the administrator's profile.
The hosts db1 to db3 run servers, and db4 and dr1 to dr3 are empty. They have addresses in
10.0.0.0/16 on the loopback interface, so a server is not reachable as localhost. Each host
has its own /etc/sennit, /var/lib/sennit and /var/log/sennit. stand_in.py provides ssh, scp,
systemctl, journalctl, sudo and chown. The cluster's backup goes to s3://backups/sennit. If
scripts/s3-servers.sh has not been run, the backup goes to a directory instead, and a page with
s3:// in a console block is skipped.
"""
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import time

import production
from cluster import ROOT, SENNIT, slowdown

UNSHARE = ["unshare", "--map-root-user", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
PART = re.compile(r"^ *<!-- example: (.*?) -->$|^( *)```(\w*)\n(.*?)^ *```$", re.M | re.S)
PROMPT = re.compile(r"127\.0\.0\.1:(\d+)(?:\[\d+\])?(?:\(TX\))?> (.*)")
PROGRAMS = {"python": "/usr/bin/python3", "javascript": "node"}
NOT_COMMANDS = ("text", "mermaid", "lua", "ini")
EXIT_SKIPPED = 77
PATIENCE_S = 30 * slowdown()

# redis-cli formats replies as it does on a terminal, unless a pipe or $(...) reads them.
PRELUDE = f"""
set -m
redis-cli() {{
    if [ -p /dev/stdout ]; then command redis-cli "$@"; else command redis-cli --no-raw "$@"; fi
}}
eventually() {{
    local end=$((SECONDS + {PATIENCE_S}))
    until eval "$*"; do [ $SECONDS -lt $end ] || return 1; sleep 0.05; done
}}
"""


class Mismatch(Exception):
    pass


def parts(text):
    """Yields (line, language, body) for each block. A control comment has the language None."""
    for m in PART.finditer(text):
        line = text.count("\n", 0, m.start()) + 1
        if m[1] is not None:
            yield line, None, m[1]
        else:
            yield line, m[3], re.sub(f"(?m)^{m[2]}", "", m[4])


def commands(body):
    """Returns the [command, expected output] pairs of a console block."""
    found, port = [], None
    for line in body.splitlines():
        prompt = PROMPT.fullmatch(line)
        if found and found[-1][0].endswith("\\"):
            found[-1][0] += "\n" + line
        elif line.startswith("$ "):
            port = None
            found.append([line[2:], ""])
        elif prompt:
            if prompt[1] != port:
                port = prompt[1]
                found.append([f"redis-cli -p {port} <<<''", ""])
            found[-1][0] += shlex.quote(prompt[2] + "\n")
        elif not found:
            raise Mismatch("a console block must begin with a command")
        else:
            found[-1][1] += line + "\n"
    return found


def matches(expected, actual):
    """Compares output, ignoring the amount of white space, and the duration that redis-cli prints
    after a slow command."""
    actual = re.sub(r"(?m)^\(\d+\.\d+s\)\s*$", "", actual)
    pieces = (re.escape(" ".join(piece.split())) for piece in expected.split("..."))
    return re.fullmatch(".*".join(pieces), " ".join(actual.split())) is not None


class Shell:
    def __init__(self, scratch):
        self.scratch, self.count = scratch, 0
        cwd = os.path.join(scratch, "work")
        os.makedirs(os.path.join(cwd, "build"))
        os.symlink(SENNIT, os.path.join(cwd, "build", "sennit"))
        os.symlink(os.path.join(ROOT, "docs"), os.path.join(cwd, "docs"))
        os.symlink(os.path.join(ROOT, "tests/system/node_modules"), f"{scratch}/node_modules")
        env = dict(os.environ, PATH=f"{cwd}/build:{os.environ['PATH']}")
        self.bash = subprocess.Popen(["bash"], cwd=cwd, env=env, text=True, bufsize=1,
                                     stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                     stderr=subprocess.DEVNULL)
        self.bash.stdin.write(PRELUDE)

    def start(self, command):
        """Runs a command. Returns its exit status and a function that reads its output so far."""
        self.count += 1
        path = os.path.join(self.scratch, f"{self.count}.out")
        self.bash.stdin.write(f"eval {shlex.quote(command)} >>{path} 2>&1 </dev/null; echo $?\n")
        status = int(self.bash.stdout.readline())
        return status, lambda: open(path, encoding="utf-8", errors="replace").read()

    def check(self, command, expected="", mode=None):
        if mode == "background":
            command += " &"
        end = time.monotonic() + PATIENCE_S
        status, output = self.start(command)
        while not (matches(expected, output()) if expected.strip()
                   else status == 0 and "(error)" not in output()):
            if time.monotonic() > end or not (mode == "eventually" or command.endswith("&")):
                raise Mismatch(f"$ {command}\nexpected:\n{expected}\n"
                               f"got (exit status {status}):\n{output()}")
            time.sleep(0.05)
            if mode == "eventually":
                status, output = self.start(command)

    def run_program(self, language, program, expected):
        path = os.path.join(self.scratch, f"example.{'py' if language == 'python' else 'mjs'}")
        with open(path, "w", encoding="utf-8") as file:
            file.write(program)
        status, output = self.start(f"{PROGRAMS[language]} {path}")
        if status != 0 or not matches(expected, output()):
            raise Mismatch(f"expected:\n{expected}\ngot (exit status {status}):\n{output()}")


def run_block(shell, language, body, mode, following):
    if mode and mode.startswith("tested by "):
        if not os.path.exists(os.path.join(ROOT, "tests", mode.split()[-1])):
            raise Mismatch(f"there is no tests/{mode.split()[-1]}")
    elif mode not in (None, "background", "eventually"):
        raise Mismatch(f"unknown control comment: {mode}")
    elif language == "console":
        for command, expected in commands(body):
            shell.check(command, expected, mode)
    elif language in PROGRAMS:
        shell.run_program(language, body, following[2] if following[1] == "output" else "...")
    elif language == "sh":
        for command in body.splitlines():
            if not re.match(r"(scripts|bench)/", command) or \
                    not os.access(os.path.join(ROOT, command.split()[0]), os.X_OK):
                raise Mismatch(f"use a console block for: {command}")
    elif language not in (*NOT_COMMANDS, "output"):
        raise Mismatch(f"unknown language of a block: {language!r}")


def production_commands(text):
    """Returns the commands of the only block of the production page that contains `text`."""
    body, = (body for _, language, body in parts(production.PAGE.read_text(encoding="utf-8"))
             if language == "console" and text in body)
    return commands(body)


def run_page(page, scratch):
    with open(page, encoding="utf-8") as file:
        text = file.read()
    if indented := re.search(r"\n\n {4,}[^\s|*\d-]", PART.sub("x", text)):
        sys.exit(f"{page}: use a fenced block instead of indentation: {indented[0]!r}")
    all_parts = list(parts(text))
    shell = Shell(scratch)
    shell.check("ip link set lo up")
    if "<!-- example: production cluster -->" in text:
        if not production.has_s3_server() and \
                any(language == "console" and "s3://" in body for _, language, body in all_parts):
            print(f"{page}: skipped; run scripts/s3-servers.sh", file=sys.stderr)
            sys.exit(EXIT_SKIPPED)
        production.start_cluster(shell, production_commands)
    elif "<!-- example: no cluster -->" not in text and \
            any(language in ("console", *PROGRAMS) for _, language, _ in all_parts):
        shell.check("sennit up", "... servers are ready ... Ctrl-C ...", "background")
    mode = None
    for (line, language, body), following in zip(all_parts, all_parts[1:] + [(0, None, "")]):
        try:
            if language is not None:
                run_block(shell, language, body, mode, following)
                mode = None
            elif body.startswith("run "):
                shell.check(body[len("run "):])
            elif body not in ("no cluster", "production cluster"):
                mode = body
        except Mismatch as error:
            sys.exit(f"{page}:{line}: {error}")


if __name__ == "__main__":
    if len(sys.argv) == 2:
        directory = tempfile.mkdtemp(prefix="sennit-manual-")
        try:
            sys.exit(subprocess.run([*UNSHARE, sys.executable, __file__, sys.argv[1], directory],
                                    timeout=300).returncode)
        finally:
            shutil.rmtree(directory)
    run_page(*sys.argv[1:])
