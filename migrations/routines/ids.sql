-- Derives the ids of events and flows, and the bucket of a key. Each result has to equal that of the crate `envelope`.

-- PostgreSQL has SHA-1 only in extensions, which a service's role may not be allowed to create. It is used for names, not
-- for security (RFC 3174).
create or replace function mesh.sha1(message bytea) returns bytea language plpgsql immutable strict
set search_path = pg_catalog, pg_temp set standard_conforming_strings = on as $$
declare
    mask   constant bigint := 4294967295;
    padded constant bytea := message || '\x80'::bytea || decode(repeat('00', (119 - length(message) % 64) % 64), 'hex')
                             || int8send(length(message) * 8::bigint);
    h bigint[] := array[1732584193, 4023233417, 2562383102, 271733878, 3285377520];
    w bigint[];
    a bigint; b bigint; c bigint; d bigint; e bigint; t bigint;
begin
    for block in 0 .. length(padded) / 64 - 1 loop
        a := h[1]; b := h[2]; c := h[3]; d := h[4]; e := h[5];
        for i in 0 .. 79 loop
            if i < 16 then
                w[i] := ('x' || encode(substr(padded, block * 64 + i * 4 + 1, 4), 'hex'))::bit(32)::bigint;
            else
                t := w[i - 3] # w[i - 8] # w[i - 14] # w[i - 16];
                w[i] := ((t << 1) | (t >> 31)) & mask;
            end if;
            t := (((a << 5) | (a >> 27)) + e + w[i] + case i / 20
                      when 0 then ((b & c) | ((b # mask) & d)) + 1518500249
                      when 1 then (b # c # d) + 1859775393
                      when 2 then ((b & c) | (b & d) | (c & d)) + 2400959708
                      else (b # c # d) + 3395469782
                  end) & mask;
            e := d; d := c; c := ((b << 30) | (b >> 2)) & mask; b := a; a := t;
        end loop;
        h := array[(h[1] + a) & mask, (h[2] + b) & mask, (h[3] + c) & mask, (h[4] + d) & mask, (h[5] + e) & mask];
    end loop;
    return (select string_agg(substr(int8send(word), 5), '' order by n) from unnest(h) with ordinality as _ (word, n));
end
$$;

-- The first 16 bytes as a UUID of this version.
create or replace function mesh.uuid_of(bytes bytea, version integer) returns uuid language sql immutable strict
return encode(set_byte(set_byte(substr(bytes, 1, 16), 6, (get_byte(bytes, 6) & 15) | (version << 4)),
                       8, (get_byte(bytes, 8) & 63) | 128), 'hex')::uuid;

-- The UUIDv5 of a name in the URL namespace.
create or replace function mesh.uuid_v5(name text) returns uuid language sql stable strict
return mesh.uuid_of(mesh.sha1(uuid_send('6ba7b811-9dad-11d1-80b4-00c04fd430c8') || convert_to(name, 'UTF8')), 5);

-- A new id that begins with the current time, for an event or a request that has no cause.
create or replace function mesh.uuid_v7() returns uuid language plpgsql as $$
declare
    bytes constant bytea := substr(int8send(floor(extract(epoch from clock_timestamp()) * 1000)::bigint), 3)
                            || substr(uuid_send(gen_random_uuid()), 7);
begin
    return mesh.uuid_of(bytes, 7);
end
$$;

-- Whether text is a UUID in its usual form. `translate`, or a regular expression with bounded repetitions, takes three times as long.
create or replace function mesh.is_hyphenated_uuid(spelled text) returns boolean language sql immutable
return spelled collate "C" like '________-____-____-____-____________'
       and spelled collate "C" ~ '^[0-9a-fA-F]+-[0-9a-fA-F]+-[0-9a-fA-F]+-[0-9a-fA-F]+-[0-9a-fA-F]+$';

-- Null for any text that `envelope` does not take for a UUID. PostgreSQL's own cast takes other spellings.
create or replace function mesh.parse_uuid(spelled text) returns uuid language plpgsql immutable strict
set search_path = pg_catalog, pg_temp as $$
begin
    if mesh.is_hyphenated_uuid(spelled) then
        return spelled::uuid;
    elsif starts_with(spelled, 'urn:uuid:') and mesh.is_hyphenated_uuid(substr(spelled, 10)) then
        return substr(spelled, 10)::uuid;
    elsif length(spelled) = 32 and spelled collate "C" ~ '^[0-9A-Fa-f]+$'
          or length(spelled) = 38 and spelled collate "C" like '{%}' and mesh.is_hyphenated_uuid(substr(spelled, 2, 36)) then
        return spelled::uuid;
    end if;
    return null;
end
$$;

-- The spellings under which a key may be stored. A UUID is the same key in lower and in upper case.
create or replace function mesh.spellings(key text) returns text[] language sql immutable
return case when mesh.is_hyphenated_uuid(key) then array[key, lower(key), upper(key)] else array[key] end;

-- The id that a key's flow has without a kind, as in `envelope::ids::flow`. It returns null for null without being `strict`, because the
-- planner does not inline a strict function that has `coalesce`.
create or replace function mesh.flow_id(key text) returns uuid language sql stable
return coalesce(mesh.parse_uuid(key), mesh.uuid_of(mesh.sha1(
    uuid_send('6ba7b811-9dad-11d1-80b4-00c04fd430c8') || convert_to('urn:mesh:flow:' || key, 'UTF8')), 5));

-- The id that follows from a cause, as in `envelope::ids::derive`.
create or replace function mesh.derive_id(cause uuid, family text, emitter text, discriminator bytea) returns uuid
language plpgsql stable strict set search_path = pg_catalog, pg_temp as $$
declare
    bytes constant bytea := substr(uuid_send(cause), 1, 6) || sha256(
        int8send(length(family)::bigint) || convert_to(family, 'UTF8') || int8send(16::bigint) || uuid_send(cause)
        || int8send(length(emitter)::bigint) || convert_to(emitter, 'UTF8')
        || int8send(length(discriminator)::bigint) || discriminator);
begin
    return mesh.uuid_of(bytes, 8);
end
$$;

create or replace function mesh.occurrence_id(cause uuid, emitter text, ordinal integer) returns uuid language sql stable
return mesh.derive_id(cause, 'mesh.event.1', emitter, int4send(ordinal));
comment on function mesh.occurrence_id is 'The occurrence of an event. The ordinal counts the events of one cause and emitter from 0';

create or replace function mesh.version_id(occurrence uuid, major integer) returns uuid language sql stable
return case when major > 1 then mesh.derive_id(occurrence, 'mesh.major.1', '', int2send(major::smallint)) else occurrence end;
comment on function mesh.version_id is 'The id of one major version of an occurrence';

-- The occurrence id of the next event that `emitter` publishes in this transaction because of `seed`.
--
-- Ids derive from the event's position in the handling. Settings of the transaction count the positions, and roll back with
-- savepoints. Every write copies a setting whole, so the counters are spread over 256 of them; a setting for each counter
-- would stay allocated for the rest of the session.
create or replace function mesh.next_occurrence(seed uuid, emitter text) returns uuid language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    first    constant uuid := mesh.occurrence_id(seed, emitter, 0);
    setting  constant text := 'mesh.published_' || right(first::text, 2);
    counters text collate "C" := coalesce(current_setting(setting, true), '');
    label    constant text := first || '=';
    ordinal  constant integer := nullif(split_part(split_part(counters, label, 2), ';', 1), '');
begin
    if ordinal is null then
        counters := set_config(setting, counters || label || '1;', true);
        return first;
    end if;
    counters := set_config(setting, replace(counters, label || ordinal, label || (ordinal + 1)), true);
    return mesh.occurrence_id(seed, emitter, ordinal);
end
$$;

create or replace function mesh.seed_of(ticket jsonb) returns uuid language sql stable
return mesh.derive_id(coalesce(ticket ->> 'root', ticket ->> 'occurrence')::uuid, 'mesh.named.1',
                      concat(ticket ->> 'service', '/', ticket ->> 'subscriber'), 'seed');
comment on function mesh.seed_of is 'The seed from which the handler of a delivery or a request derives its own ids';

-- The bucket of a key, as in `envelope::bucket`: FNV-1a, modulo 64.
create or replace function mesh.bucket(key text) returns integer language plpgsql stable strict
set search_path = pg_catalog, pg_temp as $$
declare
    bytes constant bytea := convert_to(key, 'UTF8');
    hash  bigint := 2166136261;
begin
    for i in 0 .. length(bytes) - 1 loop
        hash := ((hash # get_byte(bytes, i)) * 16777619) & 4294967295;
    end loop;
    return hash % 64;
end
$$;
