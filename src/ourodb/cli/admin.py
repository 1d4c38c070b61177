"""What released demos import of ``client.admin``."""

from ourodb.client.admin import call as call
