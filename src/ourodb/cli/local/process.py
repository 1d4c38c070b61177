"""What released demos import of ``client.local.process``."""

from ourodb.client.local.process import who_listens as who_listens
