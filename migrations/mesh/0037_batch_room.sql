-- Ends a batch before its handlers' savepoints and exception blocks overflow PostgreSQL's cache of 64 subtransactions. Beyond that,
-- every session of the server has to look them up.

create function mesh.count_subtransactions() returns integer language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    id      bigint := pg_current_xact_id_if_assigned()::text;
    others  bigint[];
    running integer := 0;
begin
    if id is null then
        return 0;
    end if;
    if current_setting('server_version_num')::integer >= 160000 then
        perform pg_stat_clear_snapshot();
        return (select (pg_stat_get_backend_subxact(backend)).subxact_count from pg_stat_get_backend_idset() as backend
                where pg_stat_get_backend_pid(backend) = pg_backend_pid());
    end if;

    -- PostgreSQL 15 does not report the number. Each subtransaction has a later id that is still in progress, so count those. The
    -- subtransactions of other sessions are counted too, which only ends a batch earlier.
    others := array(select pg_snapshot_xip(pg_current_snapshot())::text::bigint);
    begin
        loop
            id := id + 1;
            if pg_xact_status(id::text::xid8) = 'in progress' and id <> all (others) then
                running := running + 1;
            end if;
        end loop;
    exception when invalid_parameter_value then
        -- That id has not been assigned yet.
        return running;
    end;
end
$$;
comment on function mesh.count_subtransactions is 'The subtransactions of this transaction that have written; on PostgreSQL 15, an upper bound';

-- `handlers` is the number of handlers so far that may have opened a subtransaction.
create function mesh.batch_room(handlers text) returns text language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    -- The rest of the 64 are left for the statements that end the batch.
    most        constant integer := 62;
    used        constant integer := mesh.count_subtransactions();
    per_handler constant integer := greatest(1, ceil(used::numeric / greatest(1, handlers::integer)));
    fitting     constant integer := greatest(0, most - used) / per_handler;
begin
    -- Only half of those that fit may run, since later handlers may need more than the earlier ones.
    return ceil(fitting / 2.0);
end
$$;
comment on function mesh.batch_room is 'How many more handlers that may open a subtransaction can run before their batch has to ask again';

-- A role that was granted the functions one by one keeps working. These act with the caller's own rights.
grant execute on function mesh.count_subtransactions, mesh.batch_room to public;
