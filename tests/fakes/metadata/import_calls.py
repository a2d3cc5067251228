"""Connects an importer to the admin API's import calls, without HTTP."""

from automq_broker.contract.admin import BODY_BYTES_MAX
from automq_broker.kernel.errors import NotMine, Retry


class NoSettings:
    """The configs of a broker that has no setting, and so no schema registry."""

    def row(self, name):
        return None


async def send_to(calls, request):
    """Pass a request through its JSON form to an ImportCalls, and raise Retry where the command does."""
    body = request.model_dump_json(exclude_unset=True)
    assert len(body) <= BODY_BYTES_MAX
    try:
        return await calls.change(type(request).model_validate_json(body))
    except NotMine as error:
        raise Retry(str(error), 0) from error
