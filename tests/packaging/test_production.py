# SPDX-License-Identifier: Apache-2.0
"""An administration machine and four hosts follow docs/operations/production.md as printed."""
import json
import shutil
import socket
import urllib.parse

import pytest

import manual
import s3_servers
from cluster import wait_until
from examples import block, run_block
from nspawn import Machine, succeeds, write_hosts
from roots import APT, SOURCE

pytestmark = pytest.mark.long
PAGE = "production.md"
HOSTS = ["db1", "db2", "db3"]
TLS_CLI = "redis-cli --tls --cacert prod/app/ca.crt"

# The machines reach no Debian mirror. Their package lists and downloads come from the template.
OFFLINE_APT = """#!/bin/sh
[ "$1" = update ] || exec /usr/bin/apt-get "$@"
"""


def eventually(function, *args):
    wait_until(lambda: succeeds(function, *args), 120, str(args), every_s=1)


@pytest.fixture
def machines(roots, built, work, network, keep):
    """Returns the booted machines by name. Only `admin` has the package, and none has it installed.
    The machine `s3` runs an S3 server."""
    rclone = s3_servers.program_of("rclone")
    deb, = (built("bookworm")[0] / "src/build-deb").glob("sennit_*.deb")
    names = ["admin", *HOSTS, "db4", "s3"]
    template = roots.with_ssh("bookworm").copy(work / "template")
    shutil.copy(deb, template / "tmp")
    template.run(
        f"{APT} install --install-recommends --download-only /tmp/{deb.name} redis-tools; "
        f"{APT} install --download-only prometheus; rm /tmp/*.deb; cd; "
        "ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519; cp .ssh/*.pub .ssh/authorized_keys; "
        'echo "* $(cat /etc/ssh/ssh_host_ed25519_key.pub)" >.ssh/known_hosts')
    (template / "usr/local/bin/apt-get").write_text(OFFLINE_APT)
    (template / "usr/local/bin/apt-get").chmod(0o755)
    write_hosts(template / "etc/hosts", network, {name: [name] for name in names})
    started = {name: keep(Machine(template.copy(work / name), network, name)) for name in names}
    shutil.copy(deb, started["admin"].root / "root")
    shutil.copy(rclone, started["s3"].root / "usr/local/bin")
    for machine in started.values():
        machine.wait_booted()
    started["s3"].sh("mkdir -p /srv/backups; systemd-run --setenv=HOME=/root rclone serve s3 /srv "
                     "--addr :9000 --auth-key YOUR_ACCESS_KEY_ID,YOUR_SECRET_ACCESS_KEY")
    return started


def prometheus(address, path, **query):
    with socket.create_connection((address, 9090), timeout=30) as connection:
        connection.sendall(f"GET /api/v1/{path}?{urllib.parse.urlencode(query)} HTTP/1.0\r\n\r\n"
                           .encode())
        return json.loads(connection.makefile("rb").read().split(b"\r\n\r\n", 1)[1])["data"]


def wait_scraped(address, hosts):
    def scraped():
        try:
            rows = prometheus(address, "query", query="sennit_failures_tolerated")["result"]
        except (OSError, ValueError):
            return False
        return sorted({row["metric"]["instance"] for row in rows}) == [f"{h}:8379" for h in hosts]
    wait_until(scraped, 120, f"Prometheus scrapes {hosts}", every_s=1)


def check_refusals(admin):
    for host in HOSTS:
        assert "NOAUTH" in admin.sh(f"{TLS_CLI} -h {host} GET greeting 2>&1 || true")
        assert "PONG" not in admin.sh(f"{TLS_CLI} -h {host} --user default --pass x PING 2>&1")
        assert "PONG" not in admin.sh(f"REDISCLI_AUTH=$(cat prod/app/password) "
                                      f"redis-cli -h {host} --user app PING 2>&1 || true")
        assert "sennit_" not in admin.sh(rf"exec 3<>/dev/tcp/{host}/8379; printf "
                                         r"'GET /metrics HTTP/1.0\r\n\r\n' >&3; cat <&3 || true")


def run_for_db4(admin, text):
    for command, _ in manual.commands(block(PAGE, text)):
        admin.sh(command.replace("db1 db2 db3", "db4"))


def test_the_production_page_runs_as_printed(machines, network):
    admin = machines["admin"]
    run_block(admin.sh, PAGE, "scp sennit_")
    (admin.root / "root/s3-credentials").write_text(
        block(PAGE, "[default]") + "endpoint_url = http://s3:9000\n")
    run_block(admin.sh, PAGE, "cluster setup db1")
    run_block(admin.sh, PAGE, "enable --now")
    check_refusals(admin)
    run_block(admin.sh, PAGE, "cluster init")
    run_block(admin.sh, PAGE, "$ sennit status")
    run_block(admin.sh, PAGE, "restart prometheus")
    run_block(admin.sh, PAGE, "SET greeting")
    written = admin.sh("date -u +%FT%T.%3NZ")
    check_refusals(admin)

    # The backup reaches S3 encrypted. The commands of the last step share one shell.
    (variables, _), (restore, output), (drop, _) = manual.commands(block(PAGE, "sennit restore"))
    eventually(admin.sh, f"{variables}; [[ $(sennit backup --list s3://backups/sennit --key-file "
                         f"prod/shared/backup.key | awk 'END {{print $4}}') > {written} ]]")
    assert manual.matches(output, admin.sh(f"{variables}; {restore}"))
    eventually(admin.sh, f"REDISCLI_AUTH=$(cat prod/app/password) {TLS_CLI} -h db2 --user app "
                         "GET drill:greeting | grep -x hello")
    admin.sh(drop)
    assert machines["s3"].sh("find /srv/backups/sennit -type f") != ""
    assert machines["s3"].sh("grep -rl greeting /srv/backups || true") == ""

    # Prometheus scrapes every server, has all rules, and has nothing to complain about.
    address = network.host("admin")
    wait_scraped(address, HOSTS)
    rules = [rule for group in prometheus(address, "rules")["groups"] for rule in group["rules"]]
    shipped = (SOURCE / "packaging/monitoring/sennit.rules.yml").read_text()
    assert sum(rule["type"] == "alerting" for rule in rules) == shipped.count("- alert:") > 0
    assert [rule["name"] for rule in rules
            if rule["health"] == "err" or rule.get("state") == "firing"] == []
    for host in HOSTS:
        assert machines[host].sh("find /etc/sennit -type f -perm /o+r ! -name '*.crt'") == ""
        assert " error " not in machines[host].sh("journalctl --unit=sennit")

    # Renewed certificates take effect without a restart.
    run_block(admin.sh, PAGE, "--renew")
    run_block(admin.sh, PAGE, "-enddate")
    for host in HOSTS:
        serial = admin.sh(f"sennit cert show prod/{host}/tls.crt | awk '/serial/ {{print $2}}'")
        eventually(admin.sh, f"REDISCLI_AUTH=$(cat prod/monitor/password) {TLS_CLI} -h {host} "
                             f"--user monitor INFO tls | grep {serial}")

    run_block(admin.sh, PAGE, "cluster setup db4")
    run_for_db4(admin, "scp sennit_")
    run_for_db4(admin, "enable --now")
    admin.sh("cp prod/prometheus/sennit-targets.yml /etc/prometheus/")
    admin.sh(manual.commands(block(PAGE, "cluster init"))[0][0])
    eventually(admin.sh, "sennit status | grep '4 of 4 servers'")
    wait_scraped(address, [*HOSTS, "db4"])

    # The application and the administrator's commands survive the loss of the first host.
    admin.sh("sennit cluster wait")
    machines["db1"].sh("systemctl stop sennit")
    eventually(admin.sh, f"REDISCLI_AUTH=$(cat prod/app/password) {TLS_CLI} -h db4 --user app "
                         "GET greeting | grep -x hello")
    admin.sh("sennit cluster list")
