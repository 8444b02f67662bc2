# SPDX-License-Identifier: Apache-2.0
"""Builds the package in clean roots of Debian 12 and 13, and uses it under a real systemd."""
import pathlib
import shutil

import pytest

from cluster import wait_until
from examples import block, run_block
from nspawn import Machine, succeeds, write_hosts
from package import build
from roots import APT, run

pytestmark = pytest.mark.long
each_suite = pytest.mark.parametrize("suite", ["bookworm", "trixie"])
ADMIN = "redis-cli -s /var/lib/sennit/admin.sock"
SETTINGS = """name = {name}
client = 0.0.0.0:{port}
join = db1:16379,db2:16379,db3:16379
password-file = /etc/sennit/password
cluster-secret-file = /etc/sennit/cluster-secret
"""


def eventually(function, *args):
    wait_until(lambda: succeeds(function, *args), 90, str(args), every_s=0.5)


@pytest.fixture
def deb(built, suite):
    path, = (built(suite)[0] / "src/build-deb").glob("sennit_*.deb")
    return path


@pytest.fixture
def boot(roots, suite, deb, work, network, keep):
    """boot(NAME...) returns running machines that have the package in /root, not yet installed."""
    def machines(*names):
        template = roots.with_systemd(suite).copy(work / "template")
        shutil.copy(deb, template / "root")
        template.run(f"{APT} install --install-recommends --download-only /root/{deb.name}")
        write_hosts(template / "etc/hosts", network, {name: [name] for name in names})
        started = [keep(Machine(template.copy(work / name), network, name)) for name in names]
        for machine in started:
            machine.wait_booted()
        return started
    return machines


def install(machine):
    run_block(machine.sh, "install.md", "apt-get install")


def newer_version(deb, work, directory):
    """Puts a package with a higher version in place of the one in `directory`."""
    unpacked = work / "unpacked"
    run("dpkg-deb", "--raw-extract", deb, unpacked)
    run("sed", "-i", "s/^Version: .*/&+1/", unpacked / "DEBIAN/control")
    (directory / deb.name).unlink()
    run("dpkg-deb", "-Znone", "--build", unpacked, directory)
    shutil.rmtree(unpacked)


@each_suite
def test_the_package_builds_without_warnings_and_passes_lintian(built, suite):
    builder, output = built(suite)
    assert [line for line in output.splitlines() if "warning:" in line] == []
    print(builder.run("lintian --allow-root --fail-on error,warning --display-info "
                      "/src/build-deb/*.deb"))


def test_two_builds_are_identical(built):
    builder, _ = built("bookworm")
    build(builder, "home/another/path", "umask 077; export TZ=Pacific/Kiritimati LANG=C")
    first, second = ({path.name: path.read_bytes() for path in (builder / name).glob("*.deb")}
                     for name in ("src/build-deb", "home/another/path/build-deb"))
    assert len(first) == 2
    assert [name for name in first if first[name] != second[name]] == []


@each_suite
def test_the_package_runs_in_a_minimal_root_and_purges_cleanly(roots, suite, deb, work):
    root = roots.minimal(suite).copy(work / "root")
    shutil.copy(deb, root / "tmp/package.deb")
    root.run(f"{APT} install /tmp/package.deb")
    root.run("runuser -u sennit -- sennit config check --config /etc/sennit/sennit.conf "
             "--data /var/lib/sennit")
    assert root.run("sennit config sample") == (root / "etc/sennit/sennit.conf").read_text()
    root.run("dpkg --purge sennit")
    left = root.run("find / -xdev -name '*sennit*'; dpkg-statoverride --list '*sennit*' || true")
    assert left.split() == ["/var/lib/sennit"]


@each_suite
def test_install_run_upgrade_and_purge(boot, deb, work):
    m, = boot("db1")
    install(m)
    assert (m.show("sennit", "ActiveState"), m.show("sennit", "UnitFileState")) == \
        ("inactive", "disabled")
    assert m.sh("ls -A /var/lib/sennit") == ""
    assert m.sh("systemd-analyze verify sennit.service sennit@b.service") == ""
    m.sh("cd /usr/share; ls sennit/sennit.rules.yml sennit/grafana-dashboard.json "
         "bash-completion/completions/sennit zsh/vendor-completions/_sennit "
         "fish/vendor_completions.d/sennit.fish doc/sennit/operations/runbook.md doc/sennit/NOTICE")

    # The sandbox leaves the server everything that it uses.
    run_block(m.sh, "install.md", "enable --now")
    eventually(m.sh, "redis-cli SET greeting hello | grep -x OK")
    pid = m.show("sennit", "MainPID")
    assert m.show("sennit", "StatusText") == "serving clients"
    eventually(m.sh, "cd /var/lib/sennit; ls IDENTITY store/db/CURRENT store/reserve")
    assert "boot id unavailable" not in m.sh("journalctl --unit=sennit")
    if pathlib.Path("/proc/sys/kernel/io_uring_disabled").exists():
        disabled = m.sh("cat /proc/sys/kernel/io_uring_disabled") != "0"
        assert disabled or "io_uring" in m.sh(f"ls -l /proc/{pid}/fd")
    assert m.sh(f"{ADMIN} CONFIG SET slowlog-max-len 77; {ADMIN} CONFIG REWRITE") == "OK\nOK"
    m.sh("echo 'client = 127.0.0.1:6380' >/etc/sennit/b.conf; systemctl enable --now sennit@b")

    # An upgrade keeps the process and the changed config file.
    newer_version(deb, work, m.root / "root")
    run_block(m.sh, "upgrade.md", "apt-get install")
    assert m.show("sennit", "MainPID") == pid
    assert m.sh(f"readlink /proc/{pid}/exe").endswith("(deleted)")
    assert m.show("sennit", "NeedDaemonReload") == "no"
    assert m.sh("redis-cli GET greeting") == "hello"
    assert m.sh("stat -c '%U %a' /etc/sennit/sennit.conf") == "sennit 640"

    # A crashed server is restarted, here without io_uring.
    m.sh("mkdir /run/systemd/system/sennit.service.d; "
         r"printf '[Service]\nSystemCallFilter=~io_uring_setup\n' "
         ">/run/systemd/system/sennit.service.d/filter.conf; systemctl daemon-reload")
    m.sh(f"kill -9 {pid}")
    eventually(m.sh, "redis-cli GET greeting | grep -x hello")
    assert m.show("sennit", "NRestarts") == "1"
    assert "io_uring" not in m.sh(f"ls -l /proc/{m.show('sennit', 'MainPID')}/fd")
    assert m.sh("redis-cli CONFIG GET slowlog-max-len").endswith("77")

    run_block(m.sh, "install.md", "apt-get purge")
    assert m.sh("systemctl list-units --no-legend --state=active 'sennit*'") == ""
    assert m.sh("ls /etc/sennit") == "b.conf"
    install(m)
    assert [m.show(unit, "UnitFileState") for unit in ("sennit", "sennit@b")] == ["disabled"] * 2
    m.sh("systemctl start sennit sennit@b")
    eventually(m.sh, "redis-cli GET greeting | grep -x hello")

    # A server with a configuration error is not restarted.
    m.sh("echo 'memory = much' >>/etc/sennit/sennit.conf")
    assert not succeeds(m.sh, "systemctl restart sennit")
    assert (m.show("sennit", "SubState"), m.show("sennit", "ExecMainStatus")) == ("failed", "2")


@each_suite
def test_a_refused_reload_fails_and_logrotate_rotates_the_audit_logs(boot):
    m, = boot("db1")
    install(m)
    m.sh("logrotate --force /etc/logrotate.d/sennit")  # No server runs, and no log exists.
    m.sh("cd /etc/sennit; echo 'audit-file = /var/log/sennit/audit.log' >>sennit.conf; "
         r"printf 'client = 127.0.0.1:6380\naudit-file = /var/log/sennit-b/audit.log\n' >b.conf; "
         "systemctl start sennit sennit@b; systemctl reload sennit sennit@b")
    pid = m.show("sennit", "MainPID")

    m.sh("echo 'memory = much' >>/etc/sennit/sennit.conf")
    assert not succeeds(m.sh, "systemctl reload sennit")
    eventually(m.sh, "systemctl status --full sennit | grep 'ERR cannot reload.*memory'")

    for _ in range(2):  # The second rotation compresses the file of the first.
        m.sh("logrotate --force /etc/logrotate.d/sennit")
        for name in ("sennit", "sennit-b"):
            eventually(m.sh, f"redis-cli -s /var/lib/{name}/admin.sock AUTH nobody wrong; "
                             f"test -s /var/log/{name}/audit.log")
    for name in ("sennit", "sennit-b"):
        assert m.sh(f"ls /var/log/{name}").split() == ["audit.log", "audit.log.1", "audit.log.2.gz"]

    m.sh("sed -i '$d' /etc/sennit/sennit.conf; systemctl reload sennit")
    assert (m.show("sennit", "ActiveState"), m.show("sennit", "MainPID")) == ("active", pid)


@pytest.mark.parametrize("suite", ["bookworm"])
def test_the_unit_works_under_usr_local_and_with_another_data_directory(built, boot):
    builder, _ = built("bookworm")
    builder.run("DESTDIR=/staged /src/scripts/install.sh -Dwhole=false -Doptimization=0")
    m, = boot("db1")
    install(m)
    m.sh("dpkg --purge sennit; userdel sennit; rmdir /var/lib/sennit")  # Leaves the libraries.
    run("cp", "--archive", builder / "staged/usr/local", m.root / "usr")
    run_block(m.sh, "install.md", "systemd-sysusers")
    m.sh("install -d -o sennit /srv/sennit; mkdir /etc/systemd/system/sennit.service.d")
    (m.root / "etc/systemd/system/sennit.service.d/override.conf").write_text(
        block("configure.md", "[Service]"))
    m.sh("systemctl daemon-reload; systemctl start sennit")
    eventually(m.sh, "redis-cli -s /srv/sennit/admin.sock CONFIG REWRITE | grep -x OK")


@pytest.mark.parametrize("suite", ["bookworm"])
def test_three_machines_form_a_cluster_and_restart(boot):
    db1, db2, db3 = machines = boot("db1", "db2", "db3")
    for m in machines:
        install(m)
    for name in ("password", "cluster-secret"):
        db1.sh(f"head -c 24 /dev/urandom | base64 > /etc/sennit/{name}")
    for m in machines:
        for name in ("password", "cluster-secret") if m is not db1 else ():
            shutil.copyfile(db1.root / f"etc/sennit/{name}", m.root / f"etc/sennit/{name}")
        m.sh("cd /etc/sennit && chown root:sennit password cluster-secret && "
             "chmod 640 password cluster-secret")
        with open(m.root / "etc/sennit/sennit.conf", "a") as file:
            file.write(SETTINGS.format(name=m.name, port=6379))
        m.sh("sennit config check --config /etc/sennit/sennit.conf --data /var/lib/sennit && "
             "systemctl enable --now sennit")
        assert "waiting to join" in m.show("sennit", "StatusText")
    db1.sh("sennit cluster init --server /var/lib/sennit/admin.sock")
    eventually(db1.sh, "sennit status --server db1:6379 --password-file /etc/sennit/password | "
                       "grep 'tolerates 1 more'")
    assert db1.sh(f"{ADMIN} SET greeting hello") == "OK"
    for m in machines:
        run_block(m.sh, "upgrade.md", "systemctl restart")

    # A second server on one machine joins. After its removal, systemd does not restart it.
    (db1.root / "etc/sennit/b.conf").write_text(SETTINGS.format(name="db1b", port=6380))
    run_block(db1.sh, "configure.md", "sennit@b")
    eventually(db1.sh, "sennit status --server /var/lib/sennit/admin.sock | grep '4 of 4 servers'")
    db1.sh("sennit cluster remove db1b --server /var/lib/sennit/admin.sock")
    wait_until(lambda: db1.show("sennit@b", "SubState") == "failed", 60, every_s=0.5)
    assert db1.show("sennit@b", "NRestarts") == "0"

    # A member without its data and without `join` finds its cluster in the members file.
    db3.sh("systemctl stop sennit; find /var/lib/sennit -mindepth 1 -delete; "
           "sed -i '/^join/d' /etc/sennit/sennit.conf; systemctl start sennit")
    wait_until(lambda: "rejoining the cluster at" in db3.sh("journalctl --unit=sennit"), 60,
               every_s=0.5)

    # Without that file too, the member executes itself again inside the sandbox.
    db3.sh("systemctl stop sennit; find /var/lib/sennit -mindepth 1 -delete; "
           "rm /etc/sennit/sennit.members; systemctl start sennit")
    wait_until(lambda: "waiting to join" in db3.show("sennit", "StatusText"), 60, every_s=0.5)
    assert "restarting to join" in db3.sh("journalctl --unit=sennit")
    assert (db3.show("sennit", "SubState"), db3.show("sennit", "NRestarts")) == ("running", "0")

    # One machine starts without a quorum.
    for m in machines:
        m.sh("systemctl stop sennit")
        assert m.show("sennit", "Result") == "success"
    db1.sh("systemctl start sennit")
    db2.sh("systemctl start sennit")
    eventually(db2.sh, f"{ADMIN} GET greeting | grep -x hello")
