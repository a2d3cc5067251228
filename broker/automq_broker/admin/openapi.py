"""Generates the OpenAPI document of the broker's admin HTTP API (/v1).

It is built from the models and the table of calls in `contract`.

Source: OpenAPI 3.1.
"""

from typing import Any

from pydantic.json_schema import models_json_schema

from automq_broker.contract import admin, release

_SCHEMAS = "#/components/schemas/"
_PROBLEMS = {
    "400": "The request is malformed or invalid.",
    "401": "The token is missing or wrong.",
    "409": "The cluster is not in the state that the request expects. Read the state again.",
    "503": "Temporarily unavailable. Repeat the request after Retry-After seconds.",
}
_PROBLEMS_OF_CHANGES = {
    "403": "No token is configured, so nothing can be changed.",
    "404": "No broker has this id.",
}


def description() -> dict[str, Any]:
    """Return the OpenAPI document, which is the same for all brokers of one version."""
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "AutoMQ admin API",
            "version": release.NUMBER,
            "description": (admin.__doc__ or "").strip(),
        },
        "security": [{"token": []}],
        "paths": {call.path: {call.method.lower(): _operation(call)} for call in admin.CALLS},
        "components": {
            "schemas": _schemas(),
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
        },
    }


def _schemas() -> dict[str, Any]:
    models = {call.answer for call in admin.CALLS} | {call.question for call in admin.CALLS if call.question}
    ordered = sorted({*models, admin.Problem}, key=lambda model: model.__name__)
    _, definitions = models_json_schema(
        [(model, "validation" if issubclass(model, admin.Question) else "serialization") for model in ordered],
        ref_template=_SCHEMAS + "{model}",
    )
    schemas: dict[str, Any] = definitions["$defs"]
    return schemas


def _operation(call: admin.Call) -> dict[str, Any]:
    operation: dict[str, Any] = {
        "operationId": call.name.replace("-", "_"),
        "summary": call.meaning,
        "responses": {"200": _response(call.answer.__doc__ or "", call.answer.__name__, "application/json")},
    }
    problems = _PROBLEMS if call.question is None else {**_PROBLEMS, **_PROBLEMS_OF_CHANGES}
    if call in admin.LINK_CALLS:
        problems = {**problems, "404": "No link has this name."}
    if call in (admin.RESTORE_TOPIC, admin.PURGE_TOPIC, admin.RELEASE_HOLD):
        problems = {**problems, "404": "No such topic is in the trash."}
    for status, meaning in problems.items():
        operation["responses"][status] = _response(meaning, "Problem", admin.PROBLEM_TYPE)
    if call.query:
        operation["parameters"] = [
            {"name": name, "in": "query", "required": False, "schema": schema} for name, schema in call.query.items()
        ]
    if call.question is not None:
        operation["responses"]["413"] = {
            "description": f"The request is longer than {admin.BODY_BYTES_MAX >> 10} KiB. Split it into several requests.",
            "content": {"text/plain": {"schema": {"type": "string"}}},
        }
        operation["requestBody"] = {
            "required": True,
            "content": {"application/json": {"schema": {"$ref": _SCHEMAS + call.question.__name__}}},
        }
    return operation


def _response(meaning: str, model: str, media_type: str) -> dict[str, Any]:
    return {"description": meaning, "content": {media_type: {"schema": {"$ref": _SCHEMAS + model}}}}
