"""What developers and admins do in the portal. Each step uses the forms of the pages, and must succeed."""

from page import Page
from visitor import Visitor


def create_application(visitor: Visitor, name: str, **fields: str) -> str:
    """Returns the path of the application's page, whose last segment is the name of its consumer.

    A developer chooses the first of their teams, unless `fields` names one.
    """
    form = opened(visitor, "/applications").form("Create application")
    personal, *teams = form.choices("team")
    page = visitor.submit(form, name=name, **{"team": teams[0] if teams else personal} | fields)
    return succeeded(page).path.partition("?")[0]


def request_access(visitor: Visitor, application: str, scope: str | list[str], reason: str = "We need it.") -> Page:
    return succeeded(visitor.submit(opened(visitor, application).form("Request access"), scope=scope, reason=reason))


def decide(admin: Visitor, name: str, button: str = "Approve", **fields: str) -> Page:
    """Presses "Approve", "Reject" or "Withdraw access" in the first entry that contains `name`."""
    return succeeded(admin.submit(opened(admin, "/access").form(button, within=name), **fields))


def issue_key(visitor: Visitor, application: str, **fields: str) -> str:
    return succeeded(visitor.submit(opened(visitor, application).form("Issue key"), **fields)).by_id("key").text


def opened(visitor: Visitor, path: str) -> Page:
    return succeeded(visitor.get(path, follow=False))


def succeeded(page: Page) -> Page:
    assert page.status == 200, page
    return page
