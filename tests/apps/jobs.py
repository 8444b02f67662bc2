# SPDX-License-Identifier: Apache-2.0
"""The module that workers of Celery and RQ import: their job, and their settings."""
import os

import celery


def double(n, journal):
    with open(journal, "a") as runs:
        runs.write(f"{n}\n")
    return 2 * n


def celery_at(url):
    made = celery.Celery(broker=url, backend=url, set_as_current=False)
    made.conf.update(task_acks_late=True)
    made.task(name="double", shared=False)(double)
    return made


if "WORKER_URL" in os.environ:
    REDIS_URL = os.environ["WORKER_URL"]
    app = celery_at(REDIS_URL)
