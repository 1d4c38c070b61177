"""What released demos import of ``client.local.ring``."""

from ourodb.client.local.ring import LocalRing as LocalRing
from ourodb.client.local.ring import shown as shown
