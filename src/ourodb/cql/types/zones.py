"""Time zones by name: ``America/New_York``, ``PST``, ``Pacific Standard Time``, ``GMT+02:00``.

Only the coordinator reads names, and stores the moment that it found, so nodes whose databases of time zones differ
still agree on every value.

An abbreviation stands for a whole zone, as Java reads it: ``EST`` in July is New York's time in July. Those that people
use for several zones (``IST`` for Indian, Irish and Israeli time) aren't known: Cassandra takes them for whichever zone
it finds first, the British ``BST`` for that of Bougainville.

Source: Java's ``DateTimeFormatterBuilder.appendZoneText``, as ``TimestampSerializer`` uses it; IANA's database of time
zones, as this machine has it.
"""

from __future__ import annotations

import re
from datetime import MAXYEAR, MINYEAR, date, datetime, time
from functools import lru_cache
from typing import Final
from zoneinfo import ZoneInfo

_OFFSET: Final = re.compile(r"(?:GMT|UTC|UT)([+-])(\d\d):(\d\d)", re.ASCII)
_REGION_LETTERS_MAX: Final = 64
"""Twice the longest region name; it bounds the cache, which also keeps unknown names."""
_REGION: Final = re.compile(r"[A-Z][A-Za-z0-9_]*(?:[/-][A-Za-z][A-Za-z0-9_]*)*", re.ASCII)

_NAMES: Final = {
    "Africa/Johannesburg": ("SAST", "South Africa Standard Time"),
    "Africa/Lagos": ("WAT", "West Africa Time"),
    "Africa/Maputo": ("CAT", "Central Africa Time"),
    "Africa/Nairobi": ("EAT", "East Africa Time"),
    "America/Argentina/Buenos_Aires": ("ART", "Argentina Time", "Argentina Standard Time"),
    "America/Bogota": ("COT", "Colombia Time", "Colombia Standard Time"),
    "America/Chicago": ("CST", "CDT", "CT", "Central Time", "Central Standard Time", "Central Daylight Time"),
    "America/Denver": (
        "MST", "MDT", "Mountain Time", "Mountain Standard Time", "Mountain Daylight Time",
    ),
    "America/Halifax": (
        "AST", "ADT", "Atlantic Time", "Atlantic Standard Time", "Atlantic Daylight Time",
    ),
    "America/Juneau": ("AKST", "AKDT", "AKT", "Alaska Time", "Alaska Standard Time", "Alaska Daylight Time"),
    "America/Lima": ("PET", "Peru Time", "Peru Standard Time"),
    "America/Los_Angeles": (
        "PST", "PDT", "PT", "Pacific Time", "Pacific Standard Time", "Pacific Daylight Time",
    ),
    "America/New_York": (
        "EST", "EDT", "ET", "Eastern Time", "Eastern Standard Time", "Eastern Daylight Time",
    ),
    "America/Sao_Paulo": ("BRT", "BRST", "Brasilia Time", "Brasilia Standard Time", "Brasilia Summer Time"),
    "America/St_Johns": (
        "NST", "NDT", "Newfoundland Time", "Newfoundland Standard Time", "Newfoundland Daylight Time",
    ),
    "Asia/Bangkok": ("ICT", "Indochina Time"),
    "Asia/Dubai": ("Gulf Time", "Gulf Standard Time"),
    "Asia/Hong_Kong": ("HKT", "Hong Kong Time", "Hong Kong Standard Time"),
    "Asia/Jakarta": ("WIB", "West Indonesia Time", "Western Indonesia Time"),
    "Asia/Jerusalem": ("Israel Time", "Israel Standard Time", "Israel Daylight Time"),
    "Asia/Karachi": ("PKT", "Pakistan Time", "Pakistan Standard Time"),
    "Asia/Kathmandu": ("NPT", "Nepal Time"),
    "Asia/Kolkata": ("India Time", "India Standard Time"),
    "Asia/Manila": ("Philippine Time", "Philippine Standard Time"),
    "Asia/Seoul": ("KST", "Korean Time", "Korean Standard Time"),
    "Asia/Shanghai": ("China Time", "China Standard Time"),
    "Asia/Singapore": ("SGT", "Singapore Time", "Singapore Standard Time"),
    "Asia/Tokyo": ("JST", "Japan Time", "Japan Standard Time"),
    "Atlantic/Canary": (
        "WET", "WEST", "Western European Time", "Western European Standard Time", "Western European Summer Time",
    ),
    "Australia/Adelaide": (
        "ACDT", "Central Australia Time", "Australian Central Standard Time", "Australian Central Daylight Time",
    ),
    "Australia/Perth": ("AWST", "Western Australia Time", "Australian Western Standard Time"),
    "Australia/Sydney": (
        "AEST", "AEDT", "AET", "Eastern Australia Time", "Australian Eastern Standard Time",
        "Australian Eastern Daylight Time",
    ),
    "Europe/Bucharest": (
        "EET", "EEST", "Eastern European Time", "Eastern European Standard Time", "Eastern European Summer Time",
    ),
    "Europe/Istanbul": ("TRT", "Turkey Time"),
    "Europe/Moscow": ("MSK", "MSD", "Moscow Time", "Moscow Standard Time", "Moscow Summer Time"),
    "Europe/Paris": (
        "CET", "CEST", "MET", "MEST", "Central European Time", "Central European Standard Time",
        "Central European Summer Time", "Middle Europe Time", "Middle Europe Summer Time",
    ),
    "Pacific/Auckland": (
        "NZST", "NZDT", "NZT", "New Zealand Time", "New Zealand Standard Time", "New Zealand Daylight Time",
    ),
    "Pacific/Honolulu": ("HST", "HDT", "HAST", "HADT", "Hawaii-Aleutian Time", "Hawaii-Aleutian Standard Time"),
}  # fmt: skip
"""Regions, with the names that mean them and no other zone."""

_REGIONS: Final = {name: region for region, names in _NAMES.items() for name in names}

AMBIGUOUS: Final = frozenset("ACST ACT AMT BDT BST BT CCT CIT ECT EIST GST IDT IST IT SST WST WIT".split())
"""Abbreviations of several zones each."""


def offset_seconds(name: str, days: int, second: int) -> int | None:
    """How far east of UTC a zone's clocks were, or None when there is no such zone.

    Args:
        days: since 1970-01-01, of the local date; ``second`` of that day.
    """
    match = _OFFSET.fullmatch(name)
    if match is not None:
        hours, minutes = int(match[2]), int(match[3])
        if hours * 60 + minutes > 18 * 60 or minutes > 59:
            return None
        return (hours * 60 + minutes) * (-60 if match[1] == "-" else 60)
    region = _REGIONS.get(name, name)
    if name in AMBIGUOUS or len(region) > _REGION_LETTERS_MAX or _REGION.fullmatch(region) is None:
        return None
    zone = _zone(region)
    ordinal = days + _EPOCH_ORDINAL
    if zone is None or not _FIRST <= ordinal <= _LAST:
        return None
    clock = time(second // 3600, second // 60 % 60, second % 60, tzinfo=zone)
    offset = datetime.combine(date.fromordinal(ordinal), clock).utcoffset()
    assert offset is not None
    return offset.days * 86_400 + offset.seconds


_EPOCH_ORDINAL: Final = date(1970, 1, 1).toordinal()
_FIRST: Final = date(MINYEAR, 1, 2).toordinal()
_LAST: Final = date(MAXYEAR, 12, 30).toordinal()


@lru_cache(maxsize=1024)
def _zone(region: str) -> ZoneInfo | None:
    try:
        return ZoneInfo(region)
    except OSError, KeyError, ValueError:
        return None
