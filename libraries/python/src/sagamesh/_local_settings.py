"""Builds the statements that restore settings after a savepoint, whose release would keep those of `set local`.

PostgreSQL does not list custom settings such as `app.tenant`, so their names come from the statements and from the
database's functions and row security policies. A name that is no setting does no harm, because only changed values are
restored.
"""

import re
from collections.abc import Iterable

_NAME = r"[A-Za-z_]\w*(?:\.[A-Za-z_]\w*)+"
_SETS = re.compile(r"\bset_config\b|\bset\s+local\b|(?:^|;)\s*(?:re)?set\b", re.IGNORECASE)

# Objects from 16384 on are not PostgreSQL's own. The routines of `mesh` keep the handler's claim in settings.
NAMES_IN_DATABASE = rf"""select string_agg(distinct found[1], ' ')
from (
    select coalesce(pg_get_function_sqlbody(oid), prosrc) from pg_proc
    where oid >= 16384 and pronamespace <> 'mesh'::regnamespace
    union select concat(pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid)) from pg_policy
) as code (source),
regexp_matches(source, $$(?:set_config|current_setting|set\s+local)[\s('"]+({_NAME})$$, 'gi') as found"""


def custom_names(statement: str, parameters: object) -> set[str]:
    """The custom settings that a statement may change, by itself or through a function that takes the name."""
    if _SETS.search(statement):
        return set(re.findall(_NAME, statement.replace('"', "") + f" {parameters!r}"))
    return set(re.findall(f"'({_NAME})'", statement))


def snapshot(names: Iterable[str], *, with_built_in: bool) -> str:
    """A query for the present values, whose result `restoration` takes."""
    listed = f"select unnest(string_to_array('{' '.join(names)}', ' '))"
    if with_built_in:
        # The role comes first, because it decides which other settings may be read and changed.
        built_in = "select name from pg_settings where context in ('user', 'superuser')"
        listed = f"select 'role' union all {listed} union all {built_in}"
    return f"select quote_literal(json_object_agg(name, current_setting(name, true))) from ({listed}) as listed (name)"


def restoration(snapshots: Iterable[str]) -> str:
    saved = " union all ".join(f"select * from json_each_text({literal})" for literal in snapshots)
    changed = "current_setting(key, true) is distinct from value"
    return f"select count(set_config(key, value, true)) from ({saved}) as saved where {changed}"
