-- The hooks of the gate. None may change what a transaction does, which rules out the obvious ones: a BEFORE UPDATE row trigger
-- takes a stronger row lock, a pending trigger event makes TRUNCATE and ALTER fail, nextval changes lastval(), and row security
-- hides the detail of errors and forbids COPY FROM.

-- How many more points pass until one is held. Sequences, because their changes are seen at once and take no row lock.
create sequence mesh.gate_accesses minvalue 0;
create sequence mesh.gate_commits minvalue 0;

create function mesh.gate_pass(countdown regclass) returns void language plpgsql as $$
declare
    remaining bigint = pg_sequence_last_value(countdown);
begin
    -- A read-only transaction cannot set a sequence.
    if remaining > 0 and not current_setting('transaction_read_only')::boolean then
        perform setval(countdown, remaining - 1);
        if remaining = 1 then
            perform pg_advisory_xact_lock_shared(x'6d657368'::int, 0);
        end if;
    end if;
end $$;

-- Before a statement. The planner evaluates the immutable expressions in the statistics objects of each table that it reads.
create function mesh.gate_statement() returns boolean language plpgsql immutable security definer as $$
begin
    -- Autovacuum has no client, and the connection of explore itself has the role of a replica.
    if inet_client_port() is not null and current_setting('session_replication_role') <> 'replica' then
        perform mesh.gate_pass('mesh.gate_accesses');
    end if;
    return true;
end $$;

-- Before a commit. The deferred trigger is on this table, so that no table of the service has a pending event.
create unlogged table mesh.gate_writer (is_last boolean not null);

create function mesh.gate_commit() returns trigger language plpgsql security definer as $$
begin
    if new.is_last then
        perform mesh.gate_pass('mesh.gate_commits');
    else
        -- Queue once more, behind the service's deferred constraints, which take locks too.
        insert into mesh.gate_writer (is_last) values (true);
    end if;
    return null;
end $$;

create constraint trigger gate_commit after insert on mesh.gate_writer
    deferrable initially deferred for each row execute function mesh.gate_commit();

-- Between two rows. The condition of an AFTER trigger runs as soon as its row is written. It is false, so no event is queued.
create function mesh.gate_row() returns boolean language plpgsql security definer as $$
begin
    if pg_sequence_last_value('mesh.gate_commits') > 0 and current_setting('mesh.gate_wrote', true) is distinct from 'yes' then
        perform set_config('mesh.gate_wrote', 'yes', true);
        -- The service may have made all constraints immediate.
        set constraints mesh.gate_commit deferred;
        insert into mesh.gate_writer (is_last) values (false);
    end if;
    perform mesh.gate_pass('mesh.gate_accesses');
    return false;
end $$;

create function mesh.gate_never() returns trigger language plpgsql as 'begin return null; end';

do $$
declare
    own_table regclass;
begin
    for own_table in
        select c.oid from pg_class c join pg_namespace n on n.oid = relnamespace
        where relkind in ('r', 'p') and not relispartition
          and nspname not in ('mesh', 'information_schema') and nspname not like 'pg\_%'
    loop
        execute format('create statistics mesh.gate_%s on (mesh.gate_statement()) from %s', own_table::oid, own_table);
        execute format('create trigger mesh_gate after insert or update or delete on %s
                        for each row when (mesh.gate_row()) execute function mesh.gate_never()', own_table);
    end loop;
end $$;

-- The connection of explore itself is never held, so it can keep its plans.
set plan_cache_mode = auto;
