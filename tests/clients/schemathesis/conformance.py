"""Checks a node against its own /openapi.json with schemathesis.

Usage: conformance.py URL EAST_BOOTSTRAP WEST_BOOTSTRAP, with an admin's key in API_KEY. The east cluster has the
topics `orders`, `payments`, `written` and `lost`. Once they are mirrored, west's `written` gets a foreign record,
and east's `lost` is deleted.

Generated requests can name any address. Run this only through the test module `openapi_conformance`, which
puts the node into a network namespace that has no other servers.
"""

import os
import subprocess
import sys
import time
from pathlib import Path

import schemathesis
from schemathesis.specs.openapi.checks import (
    content_type_conformance,
    response_schema_conformance,
    status_code_conformance,
)

URL, EAST, WEST = sys.argv[1:]
HEADERS = {"Authorization": "Bearer " + os.environ["API_KEY"]}
PATH = {"cluster": "west", "link": "dr", "topic": "orders", "name": "acl.sync.ms"}
WAIT_SECONDS = 180

# These operations need a second node to succeed, so only their errors are checked.
NEED_A_FLEET = {"removeNode"}

schema = schemathesis.openapi.from_url(URL + "/openapi.json")
succeeded = set()


def fields(described):
    """Returns the properties of an object's schema, and the names of the required ones."""
    if "$ref" in described:
        return fields(schema.raw_schema["components"]["schemas"][described["$ref"].rsplit("/", 1)[1]])
    properties, required = dict(described.get("properties", {})), set(described.get("required", []))
    for part in described.get("allOf", []) + described.get("oneOf", []):
        more, more_required = fields(part)
        properties |= more
        required |= more_required
    return properties, required


def check_exact(value, described, where):
    """Checks what a valid response can still get wrong: a field that is not described, or not marked as required."""
    if isinstance(value, list):
        for element in value:
            check_exact(element, described["items"], where)
    elif isinstance(value, dict) and isinstance(described.get("additionalProperties"), dict):
        for name, entry in value.items():
            check_exact(entry, described["additionalProperties"], f"{where}.{name}")
    elif isinstance(value, dict):
        properties, required = fields(described)
        for name, field in value.items():
            assert name in properties, f"{where}.{name} is not described"
            # A field that a response may omit is omitted in place of these values.
            is_empty = field is None or field is False or field == []
            assert name in required or not is_empty, f"{where}.{name} is always present, but not required"
            check_exact(field, properties[name], f"{where}.{name}")


def call(operation_id, body=None, query=None, **path):
    """Sends a request that must succeed, and validates the response."""
    operation = schema.find_operation_by_id(operation_id)
    parameters = {name: value for name, value in (PATH | path).items() if "{%s}" % name in operation.path}
    with_body = {} if body is None else {"body": body, "media_type": "application/json"}
    case = operation.Case(path_parameters=parameters, query=query, headers=dict(HEADERS), **with_body)
    checks = [status_code_conformance, content_type_conformance, response_schema_conformance]
    response = case.call(timeout=WAIT_SECONDS)
    assert response.status_code < 300, f"{operation_id}: {response.status_code} {response.text}"
    case.validate_response(response, checks=checks)
    succeeded.add(operation_id)
    content = operation.definition.raw["responses"][str(response.status_code)].get("content", {})
    if "application/json" not in content or operation_id == "showDescription":
        return None
    check_exact(response.json(), content["application/json"]["schema"], operation_id)
    return response.json()


def wait_until(what, holds):
    deadline = time.monotonic() + WAIT_SECONDS
    while not holds():
        assert time.monotonic() < deadline, f"waited {WAIT_SECONDS} s until {what}"
        time.sleep(0.2)


def wait_for_status(status, **path):
    wait_until(f"the mirror is {status}", lambda: call("showMirror", **path)["mirror_status"] == status)


def entries(configs):
    return [{"name": name, "value": value} for name, value in configs.items()]


def operations():
    for item in schema.raw_schema["paths"].values():
        for method, operation in item.items():
            yield method, operation


def set_up():
    for name, address in [("east", EAST), ("west", WEST)]:
        call("createCluster", {"name": name, "configs": entries({"bootstrap.servers": address})})
    groups = '{"groupFilters":[{"name":"*","patternType":"LITERAL","filterType":"INCLUDE"}]}'
    link = {"source.cluster": "east", "link.mode": "BIDIRECTIONAL", "recovery.record.enable": "true"}
    link |= {"consumer.offset.sync.enable": "true", "consumer.offset.group.filters": groups}
    call("createLink", {"configs": entries(link)}, {"link_name": "dr"})
    call("createMirror", {"source_topic_name": "orders"}, {"validate_only": "true"})
    for topic in ["orders", "payments"]:
        call("createMirror", {"source_topic_name": topic})
        wait_for_status("ACTIVE", topic=topic)


def call_every_operation():
    """Walks through the life of each resource, because a generated request rarely succeeds."""
    node = call("listNodes")["data"][0]["name"]
    call("createRelay", {"name": "site"})
    later = ("listDivergentRecords", "showLinkOperation", "showRescue")
    for method, operation in operations():
        if method == "get" and operation["operationId"] not in later:
            call(operation["operationId"], node=node)
    call("deleteRelay", relay="site")
    call("showLink", query={"include_tasks": "true"})
    call("tryCluster")
    call("updateCluster", {"configs": entries({"client.id": "conformance"})}, {"validate_only": "true"})
    call("alterLinkConfigs", {"data": entries({"acl.sync.ms": "2000", "acks": "all"})})
    call("setLinkConfig", {"value": "3000"})
    call("deleteLinkConfig")
    call("resetConsumerOffsets", {"consumer_group_id": "readers"})
    call("syncLateOffsets", {"consumer_group_id": "readers"})
    call("changeNode", node=node + ":undrain")
    call("createJoinToken", {})
    call("rotateSecretKey")
    old_authority = call("listAuthorities")["data"][0]["authority_id"]
    call("rotateAuthority")
    wait_until("no node holds the old authority", lambda: all(
        row["signs"] or not row["held_by"] for row in call("listAuthorities")["data"]))
    call("removeAuthority", authority=old_authority)

    copy = {"source_topic_name": "payments", "mirror_topic_name": "payments-copy"}
    call("createMirrors", {"mirrors": [copy]}, {"validate_only": "true"})
    payments = {"mirror_topic_names": ["payments"]}
    call("pauseMirrors", payments)
    wait_for_status("PAUSED", topic="payments")
    call("resumeMirrors", payments)
    call("dismissForeignConfigs", payments)
    call("clearOverrides", payments)
    call("promoteMirrors", payments, {"validate_only": "true"})
    call("failOverMirrors", payments)
    wait_for_status("STOPPED", topic="payments")
    call("listDivergentRecords", query={"partition": 0, "offset": 0}, topic="payments")
    at = {"topic": "payments", "partition": 0}
    call("digestRecords", at | {"timestamp_min_ms": 0, "timestamp_max_ms": 2**62})
    record = at | {"offset": 0, "timestamp_ms": 1, "key": "aw==", "value": None, "headers": [], "transactional": False}
    call("replayRecords", {"records": [record]}, {"validate_only": "true"})
    for action in ["reverseAndStartMirrors", "reverseAndPauseMirrors"]:
        call(action, payments, {"validate_only": "true"})
    preview = {"validate_only": "true", "include_partition_level_truncation_data": "true"}
    assert call("truncateAndRestoreMirrors", payments, preview)["data"][0]["partition_level_truncation_data"]
    call("deleteMirror", query={"validate_only": "true"})
    call("deleteMirrorTopic", topic="payments")
    call("showPreparation", query={"include_script": "true"})
    call("prepareLink", {"action": "CONTINUE"})
    call("promoteLink", {"reverse": True}, {"validate_only": "true"})
    wait_until("the link has a record", lambda: call("listRecoveryRecords")["records"])
    call("recoverLink", {"link": "dr"}, {"validate_only": "true"})
    call("replaceCopies", {})
    call("createMirror", {"source_topic_name": "written"})
    wait_for_status("FAILED", topic="written")
    assert call("repairPartitions", {}, {"validate_only": "true"}, topic="written")["partitions"]
    call("deleteMirror", query={"delete_topic": "true"}, topic="written")
    call("createMirror", {"source_topic_name": "lost"})
    lost = {"topics": ["lost"]}
    wait_until("a rescue is possible", lambda: call("rescueLink", lost, {"validate_only": "true"})["state"] == "PLANNED")
    call("rescueLink", lost)
    wait_until("the rescue has ended", lambda: call("showRescue")["state"] == "DONE")
    call("failOverLink")
    wait_until("the link has failed over", lambda: call("showLinkOperation")["operation"]["state"] == "DONE")
    call("revertLink", {}, {"validate_only": "true"})
    call("failBackLink", {}, {"validate_only": "true"})
    call("deleteLink", query={"validate_only": "true", "force": "true"})
    spare = {"name": "spare", "cluster_id": "spare", "configs": entries({"bootstrap.servers": EAST})}
    call("createCluster", spare, {"validate_cluster": "false"})
    call("deleteCluster", cluster="spare")
    call("listEvents")

    missing = {operation["operationId"] for _, operation in operations()} - succeeded - NEED_A_FLEET
    assert not missing, f"no successful response of {sorted(missing)} was checked; add a call"


def generate_requests(selection):
    """Runs schemathesis on some operations. Its paths name the objects that exist."""
    config = Path(__file__).with_name("schemathesis.toml")
    command = [sys.executable, "-m", "schemathesis.cli", "--config-file", config, "run", URL + "/openapi.json"]
    subprocess.run(command + selection, check=True)


routes = Path("/proc/self/net/route").read_text().splitlines()[1:]
assert not routes, "run this in a network namespace that has only loopback"
set_up()
call_every_operation()
generate_requests(["--exclude-method", "DELETE"])
generate_requests(["--include-method", "DELETE"])
