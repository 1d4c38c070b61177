"""A Django application: ``URL migrate`` makes its tables, and ``URL write`` prints each committed user's id."""

import secrets
import sys
import time
from urllib.parse import urlsplit

from django.core.management import call_command
from django.db import Error, connection, transaction
from tests.postgres.clients.django_project import configure


def sign_up():
    from django.contrib.auth.models import Group, User
    from django.contrib.sessions.backends.db import SessionStore

    with transaction.atomic():
        user = User.objects.create(username=secrets.token_hex(8))
        group, _ = Group.objects.get_or_create(name=f"team {user.id % 5}")
        user.groups.add(group)
        User.objects.filter(id=user.id // 2).update(first_name=f"Zoë {user.id}")
        if user.id % 7 == 0:
            group.delete()
        session = SessionStore()
        session["cart"] = secrets.token_hex(4000)
        session.save()
    return user.id


if __name__ == "__main__":
    configure(urlsplit(sys.argv[1]))
    if sys.argv[2] == "migrate":
        sys.exit(call_command("migrate", verbosity=0))
    while True:
        try:
            print(sign_up(), flush=True)
        except Error:
            connection.close()
        time.sleep(0.1)
