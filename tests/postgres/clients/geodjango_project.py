"""A GeoDjango project in one file. It takes a URL and the folder with GDAL and GEOS, and prints what it finds."""

import sys
from urllib.parse import urlsplit

import django
from django.conf import settings


def configure(url, libraries):
    database = {"NAME": url.path[1:], "USER": url.username, "HOST": url.hostname, "PORT": url.port}
    settings.configure(
        DATABASES={"default": {"ENGINE": "django.contrib.gis.db.backends.postgis", **database}},
        INSTALLED_APPS=["django.contrib.gis"],
        GDAL_LIBRARY_PATH=f"{libraries}/libgdal.so",
        GEOS_LIBRARY_PATH=f"{libraries}/libgeos_c.so",
    )
    django.setup()


def search():
    from django.contrib.gis.db import models
    from django.contrib.gis.db.models.functions import GeometryDistance
    from django.contrib.gis.geos import Point, Polygon
    from django.contrib.gis.measure import D
    from django.db import connection

    class Shop(models.Model):
        place = models.PointField()
        on_globe = models.PointField(geography=True)
        delivers_to = models.PolygonField()

        class Meta:
            app_label = "shops"

    connection.prepare_database()
    with connection.schema_editor() as editor:
        editor.create_model(Shop)
    places = [Point(n % 30 / 10 - 1.5, 50 + n // 30 / 10) for n in range(900)]
    Shop.objects.bulk_create(Shop(place=one, on_globe=one, delivers_to=one.buffer(0.15, 2)) for one in places)
    connection.cursor().execute("ANALYZE shops_shop")
    here = Point(0.013, 51.471, srid=4326)
    for shops in (
        Shop.objects.filter(place__within=Polygon.from_bbox((-0.15, 51.25, 0.15, 51.55))),
        Shop.objects.filter(on_globe__dwithin=(here, D(km=15))),
        Shop.objects.filter(delivers_to__contains=here),
        Shop.objects.order_by(GeometryDistance("place", here))[:5],
    ):
        print(
            "by index" if "Index Scan" in shops.explain() else "by table", sorted(shop.id for shop in shops)
        )


if __name__ == "__main__":
    configure(urlsplit(sys.argv[1]), sys.argv[2])
    search()
