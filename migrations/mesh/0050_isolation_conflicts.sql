-- `cargo xtask routines` has generated this migration from migrations/routines.

create or replace function mesh.insert_staged(events mesh.staged[]) returns void language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    first    constant mesh.staged := events[1];
    versions jsonb;
    bumped   bigint;
    locking  text;
begin
    -- Above read committed, a key cannot be locked once another transaction has published under it since the snapshot. PostgreSQL's
    -- error names neither the key nor the remedy. Catching it takes a subtransaction, which read committed is spared.
    if current_setting('transaction_isolation') in ('repeatable read', 'serializable') then
        begin
            for locking in select distinct e.key from unnest(events) e order by e.key loop
                insert into mesh.key_version as k (partition_key, version) values (locking, 0)
                on conflict (partition_key) do update set version = k.version;
            end loop;
        exception when serialization_failure then
            raise serialization_failure using message = format(
                '%s, while publishing under the key %L at the isolation level %s: run the transaction again, '
                'or begin it in read committed and lock the rows that it decides on',
                sqlerrm, locking, current_setting('transaction_isolation'));
        end;
    end if;
    -- A key's row is locked before `seq` is drawn, so that for one key the order of `seq` is the order of commits.
    if cardinality(events) = 1 then
        insert into mesh.key_version as k (partition_key, version) values (first.key, 1)
        on conflict (partition_key) do update set version = k.version + 1
        returning version into bumped;
        insert into mesh.outbox (bucket_group, event_id, subject, event_type, partition_key, key_version, headers, payload)
        values (first.bucket / 4, first.id, 'evt.' || first.event_type || '.' || first.bucket, first.event_type, first.key, bumped,
                first.headers, convert_to(first.body, 'UTF8'));
        return;
    end if;
    with bumped as (
        insert into mesh.key_version as k (partition_key, version)
        select e.key, count(*) from unnest(events) e group by e.key order by e.key
        on conflict (partition_key) do update set version = k.version + excluded.version
        returning partition_key, version
    )
    select jsonb_object_agg(partition_key, version) into versions from bumped;
    insert into mesh.outbox (bucket_group, event_id, subject, event_type, partition_key, key_version, headers, payload)
    select e.bucket / 4, e.id, 'evt.' || e.event_type || '.' || e.bucket, e.event_type, e.key,
           (versions -> e.key)::bigint + 1 - row_number() over (partition by e.key collate "C" order by e.ordinality desc),
           e.headers, convert_to(e.body, 'UTF8')
    from unnest(events) with ordinality e
    order by e.ordinality;
end
$$;

create or replace function mesh.event_problem(ticket jsonb, service text, event_type text, key text, body json, emitter text, revision integer)
returns text language plpgsql stable as $$
declare
    domain    constant text := split_part(event_type, '.', 1);
    -- The sidecar has checked the form of the types that a ticket lists. It is null if there is no list.
    is_listed constant boolean := ticket -> 'publishes' ? event_type;
begin
    if service is null then
        return 'this database belongs to no service yet: run `meshctl relay SERVICE migrate`';
    elsif ticket = 'false' then
        return 'mesh.claim has returned false in this transaction, so it must do nothing';
    elsif ticket = '"batch"' then
        return 'the transaction has several deliveries, so an event has no one cause: use mesh.apply';
    elsif (is_listed or event_type collate "C" ~ '^[a-z][a-z0-9_]*[.][a-z][a-z0-9_]*[.]v[1-9][0-9]?[0-9]?$'
                        and length(domain) <= 32 and length(split_part(event_type, '.', 2)) <= 32) is not true then
        return format('the type %L is not of the form <domain>.<event>.v<major>', event_type);
    elsif domain <> service then
        return format('the service %s cannot publish an event of the domain %s', service, domain);
    elsif not is_listed then
        return format('%s is not in `publishes` of the subscriber %s', event_type, ticket ->> 'subscriber');
    elsif not mesh.is_header_token(key) then
        return format('bad key %L: it must be 1 to 128 visible ASCII characters without %% and "; '
                      'key the event by a field that holds the id in hex, or its hash', left(key, 200));
    elsif (emitter collate "C" ~ '^[!#$&-?A-~]+(@[!#$&-~]+)?$' and length(split_part(emitter, '@', 1)) <= 128
           and length(emitter) - strpos(emitter, '@') <= 128) is not true then
        return format('bad emitter %L: it must be NAME or NAME@BUILD in visible ASCII without %% and "', left(emitter, 200));
    elsif (revision between 0 and 65535) is not true then
        return format('bad revision %L: it must be 0 to 65535', revision);
    elsif body is null then
        return 'the body is not one JSON object';
    elsif not mesh.is_plain_body(body) then
        return mesh.body_problem(body);
    end if;
    return null;
end
$$;
