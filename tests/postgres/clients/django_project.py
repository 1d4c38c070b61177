"""A Django project in one file. It migrates the database at a URL, uses the admin's pages, and migrates back."""

import sys
from urllib.parse import urlsplit

import django
from django.conf import settings
from django.contrib import admin
from django.core.management import call_command
from django.db import connection
from django.test import Client
from django.urls import path

urlpatterns = []


def configure(url):
    database = {"NAME": url.path[1:], "USER": url.username, "HOST": url.hostname, "PORT": url.port}
    apps = ["contenttypes", "auth", "sessions", "messages", "admin"]
    settings.configure(
        DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", **database}},
        INSTALLED_APPS=[f"django.contrib.{app}" for app in apps],
        MIDDLEWARE=[
            "django.contrib.sessions.middleware.SessionMiddleware",
            "django.contrib.auth.middleware.AuthenticationMiddleware",
            "django.contrib.messages.middleware.MessageMiddleware",
        ],
        TEMPLATES=[{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True}],
        ROOT_URLCONF=__name__,
        ALLOWED_HOSTS=["testserver"],
        SECRET_KEY="only for tests",
        STATIC_URL="static/",
    )
    django.setup()
    urlpatterns.append(path("", admin.site.urls))


def administer():
    from django.contrib.auth.models import Group, Permission, User

    browser = Client()
    browser.force_login(User.objects.create_superuser("chloé"))
    rights = list(Permission.objects.filter(content_type__model="user").values_list("id", flat=True))
    form = {"name": "Cashiers", "permissions": rights}
    assert browser.post("/auth/group/add/", form).status_code == 302
    assert "already exists" in browser.post("/auth/group/add/", form).text
    assert "Cashiers" in browser.get("/auth/group/", {"q": "cash"}).text
    group = Group.objects.get()
    assert group.permissions.count() == 4
    browser.post(f"/auth/group/{group.id}/delete/", {"post": "yes"})
    assert not Group.permissions.through.objects.exists()


if __name__ == "__main__":
    configure(urlsplit(sys.argv[1]))
    call_command("migrate", verbosity=0)
    administer()
    call_command("migrate", "contenttypes", "zero", verbosity=0)
    print(*connection.introspection.table_names())
