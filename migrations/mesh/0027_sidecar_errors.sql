-- Marks a delivery whose program failed after its claim, and lets more functions take the argument types that `mesh.publish` casts.

alter table mesh.inbox add column failed_after_claim boolean;
comment on column mesh.inbox.failed_after_claim is 'The program failed although its claim was committed, so its work may be incomplete';

create function mesh.set_context(name text, value anynonarray) returns void language sql
as 'select mesh.set_context(name, value::pg_catalog.text)';
grant execute on function mesh.set_context(text, anynonarray) to public;

-- A program that takes the attribute from the event in SQL, or passes it as JSON, has a JSON string.
create function mesh.claim(delivery anynonarray) returns boolean language sql
as $$select mesh.claim(pg_catalog.to_jsonb(delivery) operator(pg_catalog.#>>) '{}')$$;
