"""Tells whether a statement may share a transaction. `libraries/plain-statements.json` tests each copy of this rule."""

import re
from itertools import dropwhile

from ._sql import tokens

_FLAGS = re.ASCII | re.IGNORECASE
_COMMANDS = {"select", "insert", "update", "delete", "merge", "with", "values", "table"}
_SAVEPOINT_COMMANDS = {"savepoint", "release", "rollback"}
# The exceptions to `_SUSPECTS`.
_HARMLESS = re.compile(
    r"\bpg_(catalog|advisory_xact_lock(_shared)?|backend_pid|column_size|get_serial_sequence|sleep|typeof)\b"
    r"|\bpg_trigger_depth\b"
    r"|\bmesh\.(read_saga|find_rows|record_rows|original_time)\b"
    r"|(^|[()\n]|\*/)[ \t]*(insert|merge)\s+into\b",
    _FLAGS,
)
_SUSPECTS = {
    r";\s*\S": "is followed by another",
    r"\b(set_config|set_limit|setseed|isn_weak|lo_open|dblink\w*|pg_settings|pg_temp\w*)\b": "can change the session",
    # After any other word than `insert` or `merge`, it creates a table.
    r"\binto\b": "does more than read and write rows",
    r"\b(txid_\w+|pg_current_xact_id\w*|[xc]min|[xc]max)\b": "reads the identity of its transaction",
    r"(::|\bas\s)\s*xid\b": "reads the identity of its transaction",
    r"\bpg_(notify|logical_emit_message)\b": "waits for the commit",
    r"\b(pg_[a-z]|lock_timeout\b)": "uses the state of the server",
    r'\b(mesh"?\s*(\.|--|/\*)|set_context\b)': "uses the schema mesh",
    r"_to_xml|\b(ts_stat|ts_rewrite|crosstab\d?|connectby|xpath_table)\b": "runs a query from a string",
    r"\bu&[\"']": "has quotes or comments that cannot be read",
}
_REASONS = [(re.compile(pattern, _FLAGS), reason) for pattern, reason in _SUSPECTS.items()]


def why_not_plain(text: str) -> str | None:
    """Why the statement `text` has to run alone, as words that follow "a statement that".

    It is `None` if the statement only reads and writes rows, provided that its schema is plain too. A suspect word in a
    string or a comment counts as well.
    """
    command = next(dropwhile("(".__eq__, tokens(text)), None)
    if command in _SAVEPOINT_COMMANDS:
        return "can catch an error"
    if command not in _COMMANDS:
        return "does more than read and write rows"
    searched = _HARMLESS.sub(" ", text)
    return next((reason for suspect, reason in _REASONS if suspect.search(searched)), None)
