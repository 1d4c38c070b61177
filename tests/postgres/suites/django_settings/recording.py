"""Settings for Django's tests. libpq's variables name the server; each outcome becomes a line of the file $OUTCOMES."""

import json
import os
import unittest
from pathlib import Path

from django.db import connections
from django.test.runner import DiscoverRunner

DATABASES = {
    alias: {"ENGINE": "django.db.backends.postgresql", "NAME": f"django_{alias}"}
    for alias in ("default", "other")
}
SECRET_KEY = "only for tests"
PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
USE_TZ = False
TEST_RUNNER = "recording.Runner"


def record(test, outcome):
    with Path(os.environ["OUTCOMES"]).open("a") as records:
        print(json.dumps([test.id(), outcome]), file=records)


class Result(unittest.TextTestResult):
    def startTest(self, test):
        """With a balancer, the next connection reaches another server."""
        super().startTest(test)
        for connection in connections.all() if os.environ["PGLOADBALANCEHOSTS"] == "random" else ():
            if not connection.in_atomic_block:
                connection.close()

    def addSuccess(self, test):
        record(test, "")

    def addSkip(self, test, reason):
        record(getattr(test, "test_case", test), f"skipped: {reason}")

    def addError(self, test, error):
        record(test, self._exc_info_to_string(error, test))

    def addFailure(self, test, error):
        self.addError(test, error)

    def addSubTest(self, test, subtest, error):
        if error is not None:
            self.addError(test, error)


class Runner(DiscoverRunner):
    def get_resultclass(self):
        return Result
