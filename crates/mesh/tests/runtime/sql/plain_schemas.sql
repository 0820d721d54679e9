-- An ordinary schema, which is plain. Each case changes it, and is headed by a part of the reason that it must get, or by `plain`.
create domain amount as integer default 0 check (value >= 0);
create table account (
    id bigint generated always as identity primary key,
    code uuid not null unique default gen_random_uuid(),
    tenant text not null default current_setting('app.tenant', true),
    balance amount,
    doubled integer generated always as (balance * 2) stored,
    updated_at timestamptz not null default now());
create table entry (id serial primary key, account_id bigint references account on delete cascade, note text check (note <> ''));
create view balances as select tenant, sum(balance) from account group by tenant;
create policy own on account using (tenant = current_setting('app.tenant'));
create function helper() returns bigint language sql return 1;
create function touch() returns trigger language plpgsql as $$ begin new.updated_at := now(); perform helper(); return new; end $$;
create trigger touch before update on account for each row execute function touch();

-- case: plain
alter table entry add foreign key (account_id) references account deferrable initially deferred;
alter table entry add unique (note) deferrable initially deferred;

-- case: plain
create constraint trigger checked after insert on account for each row execute function touch();
create trigger unchanged before update on entry for each row execute function suppress_redundant_updates_trigger();

-- case: plain
create or replace trigger touch before update on account for each row when (pg_trigger_depth() = 0) execute function touch();

-- case: plain
create table reading (day date, temp integer default 0) partition by range (day);
create table other_reading partition of reading default;
create materialized view counted as select count(*) from reading;
create rule kept as on delete to entry do instead nothing;
create type span as range (subtype = time);

-- case: plain
create extension citext; create extension hstore; create extension pg_trgm; create extension btree_gist; create extension unaccent;
create extension ltree; create extension tablefunc;

-- case: plain
create function words(lock integer, out show integer) language plpgsql set search_path = public as $$
begin
    -- It's no exception when a comment says execute, or set_config.
    show := lock; /* notify */
    if lock < 0 then raise exception 'execute this; set it when you can'; end if;
    insert into entry (id) values (1) on conflict (id) do update
    set note = case when lock = 1 then 'a' else 'b' end;
    perform pg_advisory_xact_lock(1);
end $$;

-- case: plain
create function control(ids integer[]) returns setof entry language plpgsql as $$
#variable_conflict use_column
<<whole>>
declare
    comment text := case when true then 'a' else 'b' end;
    found_row entry;
    n integer;
begin
    select note into strict comment from entry;
    comment = case when n > 0 then comment else 'none' end;
    ids[(1)] := 2;
    found_row."note" := comment;
    if (case when n > 0 then true end) then null; elsif n < 0 then assert false; else raise notice 'a'; end if;
    case n when 1, 2 then n := 0; when 3 then n := 1; else return; end case;
    foreach n in array ids loop continue when n = 1; exit; end loop;
    <<rows>> for found_row in select * from entry loop return next found_row; end loop rows;
    while n > 0 loop declare step integer := 1; begin n := n - step; end; end loop;
    with gone as (delete from entry returning id) insert into entry (id) select id from gone returning id into n;
    get diagnostics n = row_count;
    return query (select * from entry);
end whole $$;
create function log() returns void language sql begin atomic insert into entry default values; delete from entry; end;

-- case: plain
create or replace function touch() returns trigger language plpgsql as $$
declare changed record := new;
begin
    if tg_op = 'UPDATE' and new is distinct from old then changed."updated_at" = timezone('utc', current_timestamp); end if;
    new.updated_at := coalesce(changed.updated_at, now());
    perform from entry for update;
    return new;
end $$;

-- case: the function public.touch is a trigger that writes other rows
create or replace function touch() returns trigger language plpgsql as $$
begin insert into entry (note) values (now()) on conflict do nothing; return new; end $$;

-- case: the function public.touch is a trigger that writes other rows
create or replace function touch() returns trigger language plpgsql as $$ begin update entry set note = new.updated_at; return new; end $$;

-- case: the function public.touch is a trigger that writes other rows
create table history (at timestamptz primary key default transaction_timestamp());
create function "Keep version"() returns bigint language sql as $$ insert into history default values returning 1 $$;
create or replace function helper() returns bigint language sql return "Keep version"();

-- case: the function public.touch is a trigger that uses the time of the transaction
create or replace function touch() returns trigger language plpgsql as $$
begin if old.updated_at <> localtimestamp then new.balance := old.balance + 1; end if; return new; end $$;

-- case: the function public.touch is a trigger that uses the time of the transaction
create or replace function touch() returns trigger language plpgsql as $$
begin new.balance := case when old.updated_at = now() then 0 else 1 end; return new; end $$;

-- case: the trigger touch on table public.account uses the time of the transaction
create or replace trigger touch before update on account for each row when (old.updated_at < current_timestamp) execute function touch();

-- case: the table public.account has a rule that writes other rows
create rule keep_version as on update to account do also insert into entry (note) values (now());

-- case: plain
create procedure migrate() language plpgsql as $$ begin execute 'select 1'; end $$;
create function never_attached() returns trigger language plpgsql as $$ begin perform txid_current(); return null; end $$;

-- case: the function public.touch reads the identity of its transaction
create or replace function touch() returns trigger language plpgsql as $$ begin new.balance := txid_current(); return new; end $$;

-- case: the function public.touch reads the identity of its transaction
create or replace function touch() returns trigger language plpgsql as $$ begin perform old.XMIN; return new; end $$;

-- case: the function public.touch uses the schema mesh
create or replace function touch() returns trigger language plpgsql as $$ begin perform mesh.publish('a.b.v1', 'k', '{}'); end $$;

-- case: the function public.helper reads the identity of its transaction
create or replace function helper() returns bigint language sql begin atomic select pg_current_xact_id()::text::bigint; end;

-- case: the function elsewhere.deep can change the session
create schema elsewhere;
create function elsewhere.deep() returns bigint language sql as $$ select set_config('app.tenant', '1', true)::bigint $$;
create or replace function helper() returns bigint language sql return elsewhere.deep();

-- case: the function public.f reads the identity of its transaction
create function f(id bigint default txid_current()) returns bigint language sql return id;

-- case: can change the session
create function f() returns void language plpgsql as $$ begin if true then SET LOCAL app.tenant = 'a'; end if; end $$;

-- case: can change the session
create function f() returns void language sql as $$ /* first */ reset role $$;

-- case: can change the session
create function f(pages refcursor) returns void language plpgsql as $$ begin open pages for select 1; end $$;

-- case: does more than read and write rows
create function f() returns void language plpgsql as $$ begin perform '--'; create temporary table scratch (); end $$;

-- case: does more than read and write rows
create procedure migrate() language sql as 'select txid_current()';
create function f() returns void language plpgsql as $$ begin call migrate(); end $$;

-- case: does more than read and write rows
create function f() returns void language plpgsql as $$ begin grant select on entry to public; end $$;

-- case: does more than read and write rows
create function f() returns void language plpgsql as $$ begin if true then null; else comment on table entry is 'a'; end if; end $$;

-- case: does more than read and write rows
create function f() returns void language plpgsql as $$ declare n integer; begin for n in 1 .. 2 loop analyze entry; end loop; end $$;

-- case: does more than read and write rows
create function f() returns void language plpgsql as $$ begin case when true then revoke all on entry from public; end case; end $$;

-- case: does more than read and write rows
create function f() returns void language plpgsql as $$ begin <<inner_block>> declare n integer; begin reindex table entry; end; end $$;

-- case: does more than read and write rows
create function f() returns void language plpgsql as $$ begin perform 1 into archive; end $$;

-- case: does more than read and write rows
create function f() returns void language plpgsql as $$ declare line text; begin for line in explain analyze create table archive as select 1 loop null; end loop; end $$;

-- case: does more than read and write rows
create function f() returns void language sql as $$ select 1; analyze entry $$;

-- case: does more than read and write rows
create function f() returns void language sql as $$ select * into archive from entry $$;

-- case: can catch an error
create function f() returns void language plpgsql as $$ begin perform 1; exception /* any */ when others then null; end $$;

-- case: runs a query from a string
create function f() returns void language plpgsql as $$ begin execute 'select txid' || '_current()'; end $$;

-- case: runs a query from a string
create function f(query text) returns xml language sql return query_to_xml(query, true, true, '');

-- case: waits for the commit
create function f() returns void language plpgsql as $$ begin notify orders; end $$;

-- case: uses the state of the server
create function f() returns boolean language sql return pg_try_advisory_xact_lock(1);

-- case: has quotes or comments that cannot be read
create function f() returns void language plpgsql as $$ begin perform $q$'$q$; reset all; perform $q$'$q$; end $$;

-- case: has quotes or comments that cannot be read
create function f() returns void language plpgsql as $$ begin perform E'\''; reset all; perform E'\''; end $$;

-- case: has quotes or comments that cannot be read
create function f() returns void language plpgsql as $$ begin /* /* */ ' */ reset all; /* ' */ end $$;

-- case: the function public.f is compiled code
create function f() returns bigint language internal stable as 'pg_current_xact_id';

-- case: is a compiled trigger
create extension tcn;
create trigger announce after insert on entry for each row execute function triggered_change_notification();

-- case: the trigger late on table public.account waits for the commit
create constraint trigger late after insert on account initially deferred for each row execute function touch();

-- case: the trigger late on table public.account waits for the commit
create constraint trigger late after insert on account deferrable for each row execute function touch();

-- case: the trigger touch on table public.account reads the identity of its transaction
create or replace trigger touch before update on account for each row when (old.balance <> txid_current()) execute function touch();

-- case: the column balance of table public.account has a default that reads the identity of its transaction
alter table account alter balance set default txid_current();

-- case: the type public.amount has a default that reads the identity of its transaction
alter domain amount set default txid_current();

-- case: can change the session
alter domain amount add check (set_config('app.last', value::text, true) <> '');

-- case: on table public.entry reads the identity of its transaction
alter table entry add check (id < txid_current());

-- case: the policy own on table public.account reads the identity of its transaction
alter policy own on account with check (id <> txid_current());

-- case: the view public.balances reads the identity of its transaction
create or replace view balances as select tenant, sum(balance), max(xmin::text) from account group by tenant;

-- case: the view public.sessions uses the state of the server
create view sessions as select xact_start from pg_stat_activity;

-- case: the table public.entry has a rule that waits for the commit
create rule announce as on insert to entry do also notify entries;

-- case: the table public.entry can change the session
create rule remember as on update to entry do also select set_config('app.last', new.note, true);

-- case: the foreign table public.remote has a transaction of its own
create foreign data wrapper wrapper; create server other foreign data wrapper wrapper; create foreign table remote () server other;

-- case: its connection has the temporary table
create temporary table scratch (id integer) on commit delete rows;
