# SPDX-License-Identifier: Apache-2.0
"""The man pages and completion scripts that packaging/help generates, in man and in each shell."""
import os
import pty
import re
import select
import shlex
import subprocess
import sys

import pytest

from cluster import ROOT, SENNIT, run

# Each case is a command line and the words that may complete it.
CASES = [
    ("sennit c", {"cert", "cluster", "config"}),
    ("sennit cluster re", {"remove", "replace"}),
    ("sennit cluster --server db:6379 dr", {"drain"}),
    ("sennit cluster drain --s", {"--server", "--shrink", "--sni"}),
    ("sennit cluster list --s", {"--server", "--sni"}),
    ("sennit help c", {"cert", "cluster", "config"}),
    ("sennit server --he", {"--help", "--help-all"}),
    ("sennit cluster failover --f", {"--force"}),
    ("sennit status --pr", {"--profile"}),
    ("sennit cert s", {"server", "show"}),
    ("sennit server --tls-peers ", {"off", "allow", "require"}),
    ("sennit server --memt", {"--memtable-bytes-max"}),
    ("sennit server --log-level ", {"debug", "info", "warn", "error"}),
    ("sennit server --data x --cross-shard ", {"yes", "no"}),
    ("sennit config check --zo", {"--zone"}),
    ("sennit config check --config my", {"my.conf", "mydir"}),
    ("sennit status --color=a", {"auto", "always"}),
    ("sennit keyspace create k MODE p", {"paxos", "primary"}),
    ("sennit cluster in", {"init"}),
    ("sennit server --replace-l", {"--replace-lost"}),
    ("sennit probe r", {"ready"}),
    ("sennit backup my", {"mydir"}),
    ("sennit import my", {"my.conf", "mydir"}),
]


def generate(directory):
    subprocess.run([sys.executable, "-B", f"{ROOT}/packaging/help/generate.py", SENNIT, directory],
                   check=True)
    return directory


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    directory = generate(tmp_path_factory.mktemp("help"))
    (directory / "my.conf").touch()
    (directory / "mydir").mkdir()
    return directory


def render(page):
    """Formats a page with the options that lintian uses, and fails on any warning."""
    env = {**os.environ, "LC_ALL": "C.UTF-8", "MANROFFSEQ": "", "MANWIDTH": "80"}
    done = subprocess.run(["man", "--warnings=w", "-E", "UTF-8", "-l", page], env=env, text=True,
                          capture_output=True, check=True)
    assert done.stderr == ""
    return done.stdout


@pytest.mark.slow
def test_the_man_pages_cover_every_command_option_and_setting(files):
    page = render(files / "sennit.1")
    commands = re.findall(r"^  ([a-z]+)  ", run("--help").stdout, re.M)
    assert "cluster" in commands
    for command in commands:
        text = run(command, "--help-all" if command == "server" else "--help").stdout
        subcommands = re.findall(rf"^(?:usage:| {{6}}) sennit ({command} [a-z][a-z-]*)", text, re.M)
        for name in [command, *subcommands]:
            assert f"\n   sennit {name}\n" in page
        for flag in re.findall(r"^  (--[a-z-]+)", text, re.M):
            assert re.search(rf"^       {flag}\s", page, re.M), flag
    page = render(files / "sennit.conf.5")
    for name in re.findall(r"^#([a-z-]+) =", (files / "sennit.conf").read_text(), re.M):
        assert re.search(rf"^       {name}\s", page, re.M), name


def complete_in_terminal(argv, setup, files):
    """Types each case and Tab into a shell, whose `setup` makes Tab print <<WORDS>>."""
    master, slave = pty.openpty()
    (files / "setup").write_text(setup + "\nPS1='ready: '\n")

    def type_keys(keys, pattern):
        os.write(master, keys.encode())
        output = ""
        while not (match := re.search(pattern, output, re.S)):
            assert select.select([master], [], [], 30)[0], (keys, output)
            output += os.read(master, 4096).decode()
        return match[1].split()

    with subprocess.Popen(["setsid", "--ctty", *argv], stdin=slave, stdout=slave, stderr=slave,
                          cwd=files, env={**os.environ, "TERM": "dumb", "HISTFILE": ""}) as shell:
        os.close(slave)
        try:
            type_keys(". ./setup\n", "(ready: )")
            return [type_keys(line + "\t\x15", "<<(.*)>>") for line, _ in CASES]
        finally:
            os.close(master)
            shell.kill()


def assert_cases(results):
    for (line, expected), words in zip(CASES, results, strict=True):
        assert {word.rstrip("/=").split("=")[-1] for word in words} == expected, line


def test_bash_completion(files):
    # Readline itself lists files after `compopt -o`, so the test lists them in the same way.
    setup = """
        . ./sennit
        compopt() { [[ $2 == default ]] && kind=-f || kind=-d; }
        report() {
            kind=; _sennit
            echo "<<${COMPREPLY[*]} ${kind:+$(compgen $kind -- "$2")}>>"; COMPREPLY=()
        }
        complete -F report sennit"""
    assert_cases(complete_in_terminal(["bash", "--norc", "-i"], setup, files))


@pytest.mark.long
def test_zsh_completion(files):
    setup = """
        fpath=($PWD $fpath); autoload -U compinit; compinit -u -D
        compadd() {
            if (( ${@[(I)-[ADO]]} )); then builtin compadd "$@"; return; fi
            local -a matches; builtin compadd -O matches "$@"; found+=($matches)
            builtin compadd "$@"
        }
        report() { local -a found; _main_complete; compstate[insert]=; compstate[list]=
                   print -r "<<$found>>" }
        zle -C report complete-word report; bindkey -e; bindkey '^I' report"""
    assert_cases(complete_in_terminal(["zsh", "-f", "-i"], setup, files))


@pytest.mark.long
def test_fish_completion(files):
    def complete(line):
        script = f"source sennit.fish; complete -C {shlex.quote(line)}"
        done = subprocess.run(["fish", "--no-config", "-c", script], cwd=files, text=True,
                              capture_output=True, check=True)
        assert done.stderr == ""
        return [row.split("\t")[0] for row in done.stdout.splitlines()]
    assert_cases([complete(line) for line, _ in CASES])


@pytest.mark.long
def test_the_files_are_reproducible_and_pass_the_linters(files, tmp_path):
    for again in generate(tmp_path).iterdir():
        assert again.read_bytes() == (files / again.name).read_bytes()
    subprocess.run(["shellcheck", "--shell=bash", files / "sennit"], check=True)
    subprocess.run(["lexgrog", files / "sennit.1", files / "sennit.conf.5"], check=True)
