"""A Django site whose view lists the cluster's members, as the agent on the same host knows them.

    gossip agent --node web-1 &
    gunicorn --chdir examples --workers 2 --threads 4 django_members:application
    curl http://127.0.0.1:8000/members

In a real project, put `agent` and the view into `views.py`.
"""
# mypy: disable-error-code="import-untyped"

import os

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, JsonResponse
from django.urls import path

import gossip

# One client serves all threads and workers. It uses GOSSIP_RPC_ADDR, or 127.0.0.1:7373.
agent = gossip.AgentClient(timeout=2)


def members(_request: HttpRequest) -> JsonResponse:
    """Respond with the members that are alive, or with status 503 while the agent is not running."""
    try:
        known = agent.members()
    except gossip.AgentUnreachableError as error:
        return JsonResponse({"error": str(error)}, status=503)
    alive = [
        {"name": member.name, "host": member.address.host, "tags": dict(member.tags)}
        for member in known
        if member.status is gossip.MemberStatus.ALIVE
    ]
    return JsonResponse({"worker": os.getpid(), "members": alive})


urlpatterns = [path("members", members)]
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"])
application = get_wsgi_application()
