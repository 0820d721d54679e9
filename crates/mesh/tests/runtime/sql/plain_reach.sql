-- A host's objects, which are not plain, and which the role `tenant` cannot reach. The cases are written as in `plain_schemas.sql`.
create role tenant;
create role host_admin;
grant usage on schema mesh to tenant;
create table account (id bigint primary key, note text);
create function "Revoked one"() returns bigint language sql return txid_current();
revoke all on function "Revoked one" from public;

create schema host;
grant usage on schema host to host_admin;
create function host.identity() returns bigint language sql return txid_current();
create function host.indirect() returns bigint language sql as 'select host.identity()';
create function host.combine(a bigint, b bigint) returns bigint language sql immutable return a + b + txid_current();
create function host.tenant_id() returns text language sql return current_setting('app.tenant');
create function stamp() returns trigger language plpgsql as $$ begin new.id := txid_current(); return new; end $$;
create table host.upload (id bigint primary key, note text);
create trigger stamp before update on host.upload for each row execute function stamp();
create table host.session (id bigint default txid_current() check (id <= txid_current()));
create policy own on host.session using (id = txid_current());
create view host.activity as select xact_start from pg_stat_activity;

-- case: plain
create policy own on account using (note = host.tenant_id());
alter table account add foreign key (id) references host.upload;
create procedure maintain() language sql as 'select host.identity()';
create function on_change() returns event_trigger language plpgsql as 'begin perform host.identity(); end';
create event trigger on_change on sql_drop execute function on_change();

-- case: reads the identity of its transaction
grant usage on schema host to tenant;

-- case: reads the identity of its transaction
grant host_admin to tenant;

-- case: reads the identity of its transaction
alter role tenant superuser;

-- case: the function public."Revoked one"
grant execute on function "Revoked one" to tenant;

-- case: the function public."Revoked one"
create function elevated() returns bigint language sql security definer as 'select "Revoked one"()';

-- case: the function host.identity
create function elevated() returns bigint language plpgsql security definer set search_path = host as 'begin return INDIRECT(); end';

-- case: the function host.identity
create function parsed() returns bigint language sql return host.indirect();

-- case: the function host.identity
create function optional(id bigint default host.identity()) returns bigint language sql return id;

-- case: the function host.identity
alter table account alter id set default host.indirect();

-- case: the function host.identity
alter table account add check (id < host.identity());

-- case: the function host.identity
create policy own on account using (id < host.identity());

-- case: the function host.identity
create view shown as select host.identity();

-- case: the function host.identity
create domain host.recent as bigint check (value < host.identity());

-- case: the function host.combine
create operator @@@ (leftarg = bigint, rightarg = bigint, function = host.combine);

-- case: the function host.combine
create aggregate total(bigint) (sfunc = host.combine, stype = bigint);

-- case: the function host.combine
create index on account (host.combine(id, id));

-- case: the function public.stamp
create trigger stamp before insert on account for each row execute function stamp();

-- case: the function public.stamp
create view uploads as select * from host.upload;

-- case: the function public.stamp
create function elevated() returns void language sql security definer as 'update host.upload set note = null';

-- case: the function public.stamp
alter table host.upload add foreign key (id) references account on update cascade;

-- case: the function public.stamp
alter table host.upload inherit account;

-- case: the function public.stamp
alter table host.upload set schema public;

-- case: the function public.stamp
create extension refint;
create trigger follow after update on account for each row execute function check_foreign_key(1, 'cascade', 'id', 'host.upload', 'id');

-- case: table host.session
create view sessions as select * from host.session;

-- case: the view host.activity
create policy own on account using (exists (select from host.activity));
