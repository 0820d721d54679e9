-- Decides which flow an event begins or joins, in every language.
--
-- A UUID is its own flow. Any other key may stand for several things, such as user 1 and order 1. Their flows are *namesakes*: the
-- first ten bytes of each id are those of `mesh.flow_id(key)`, and the last six are the *kind* of the key. Three bytes of a kind are
-- the hash of a noun. The other three are that of a service, or zero for a noun that means the same in all services.
--
-- An event is staged with `mesh.flow_id(key)`, the id without a kind, and `mesh.join_flow` replaces that. Flows of release 0.5.0
-- and earlier have kept it.

create or replace function mesh.with_kind(flow uuid, kind bytea) returns uuid language sql immutable
return encode(substr(uuid_send(flow), 1, 10) || kind, 'hex')::uuid;

-- The bounds of the ids of a flow's namesakes, as in `envelope::ids::namesakes`.
create or replace function mesh.first_namesake(flow uuid) returns uuid language sql immutable
return case when get_byte(uuid_send(flow), 6) >> 4 = 5 then mesh.with_kind(flow, decode('000000000000', 'hex')) else flow end;

create or replace function mesh.last_namesake(flow uuid) returns uuid language sql immutable
return case when get_byte(uuid_send(flow), 6) >> 4 = 5 then mesh.with_kind(flow, decode('ffffffffffff', 'hex')) else flow end;

create or replace function mesh.kind(noun text, service text) returns bytea language sql stable
return substr(sha256(convert_to(noun, 'UTF8')), 1, 3)
       || coalesce(substr(sha256(convert_to(service, 'UTF8')), 1, 3), decode('000000', 'hex'));

-- The thing that a field identifies: `order` for `order_id`, `orderNumber` and `order`. It is null for a field such as `id`.
create or replace function mesh.noun_of(field text) returns text language sql immutable
return nullif(regexp_replace(translate(lower(field collate "C"), '_-', ''), '(uuid|id|pk|key|number|code|reference|ref|name|slug)$', ''), '');

-- The kind of an event's key. If its field has no noun, it is the first word of the event's name, within the event's service. A
-- name of one word says what has happened and not to what, so it counts only for an entry event.
create or replace function mesh.kind_of_key(event_type text, key_field text, is_entry boolean) returns bytea language sql stable
return case when mesh.noun_of(key_field) is not null then mesh.kind(mesh.noun_of(key_field), null)
            when is_entry or strpos(split_part(event_type, '.', 2), '_') > 0
                then mesh.kind(split_part(split_part(event_type, '.', 2), '_', 1), split_part(event_type, '.', 1))
            else mesh.kind('', split_part(event_type, '.', 1)) end;

-- The field of a body that holds a key. Of several, an id goes before an amount that happens to be equal.
create or replace function mesh.field_holding(body text, wanted text) returns text language sql stable as $$
    select field.key from json_each_text(body::json) with ordinality as field
    where field.value = wanted order by lower(field.key collate "C") like '%id' desc, field.ordinality limit 1
$$;

-- The flow that a request's event is about. `plain` is `mesh.flow_id(key)`, and `kind` is null if nothing shows it. A flow that the
-- request continues is known to exist, so the only one with its key will do. It returns null if there are several.
create or replace function mesh.find_flow(key text, plain uuid, kind bytea, is_entry boolean, is_continued boolean) returns uuid
language plpgsql stable set search_path = pg_catalog, pg_temp set enable_seqscan = off as $$
#variable_conflict use_variable
declare
    own      constant uuid := mesh.with_kind(plain, kind);
    anywhere constant bytea := decode('000000', 'hex');
    seen     uuid[];
    keeps_id boolean;
    fitting  uuid[];
begin
    select array_agg(distinct f.flow_id), bool_or(f.keeps_id) into seen, keeps_id
    from mesh.flow f where f.flow_id between mesh.first_namesake(plain) and mesh.last_namesake(plain);
    if keeps_id then
        return plain;
    elsif is_entry and not is_continued or own = any (seen) then
        return own;
    end if;
    -- One service may call `id` what another calls `order_id`.
    fitting := array(select id from unnest(seen) as id
                     where substr(uuid_send(id), 11, 3) = substr(kind, 1, 3)
                       and (is_continued or anywhere in (substr(uuid_send(id), 14), substr(kind, 4))));
    if cardinality(fitting) = 1 then
        return fitting[1];
    elsif plain = any (seen) or exists (select from mesh.key_version k where k.partition_key = key and k.predates_kinds) then
        return plain;
    elsif is_continued then
        return case when seen is null then coalesce(own, plain) when cardinality(seen) = 1 then seen[1] end;
    elsif substr(kind, 4) <> anywhere and not exists (select from mesh.entry_kind e where e.kind = kind) then
        -- Nothing says what this key is, and no flow begins with such an event. So it follows an entry event of its service.
        fitting := array(select id from unnest(seen) as id
                         where substr(uuid_send(id), 11) in (select e.kind from mesh.entry_kind e));
    end if;
    return case when cardinality(fitting) = 1 then fitting[1] else own end;
end
$$;

-- The flow that `continue_flow` has named: by its id, by its key, or as `order 1`. Otherwise `kind` is what the event shows.
create or replace function mesh.continued_flow(name text, kind bytea) returns uuid language plpgsql stable
set search_path = pg_catalog, pg_temp as $$
declare
    key  constant text := substr(name, strpos(name, ' ') + 1);
    noun constant text := case when key <> name then split_part(name, ' ', 1) end;
begin
    if name is null then
        return null;
    end if;
    return coalesce(mesh.parse_uuid(key),
                    mesh.find_flow(key, mesh.flow_id(key), coalesce(mesh.kind(mesh.noun_of(noun), null), kind), false, true));
end
$$;

create or replace function mesh.remember_flow(flow uuid, context jsonb) returns void language plpgsql
set search_path = pg_catalog, pg_temp set enable_seqscan = off as $$
#variable_conflict use_variable
begin
    insert into mesh.flow (flow_id, context) select flow, context
    where not exists (select from mesh.flow f where f.flow_id = flow and (context is null or f.context @> context));
end
$$;

-- Remembers the flow of a claimed delivery, unless its id is a key that nothing else can have, and it has no context.
create or replace function mesh.remember_delivery(ticket jsonb) returns void language plpgsql as $$
declare
    context constant jsonb := nullif((ticket -> 'inherited') - 'ce-duetime', '{}');
begin
    if context is not null or substr(ticket ->> 'flow', 15, 1) = '5' and ticket ->> 'flow' <> ticket ->> 'key' then
        perform mesh.remember_flow((ticket ->> 'flow')::uuid, context);
    end if;
end
$$;

create or replace function mesh.header_flow(headers text) returns uuid language sql immutable
return left(split_part(headers, '["ce-correlationid","', 2), 36)::uuid;

create or replace function mesh.header_context(headers text) returns jsonb language plpgsql stable as $$
begin
    if strpos(headers, '["ce-ctx') = 0 then
        return null;
    end if;
    return (select jsonb_object_agg(pair ->> 0, pair ->> 1) from json_array_elements(headers::json) as pair
            where starts_with(pair ->> 0, 'ce-ctx'));
end
$$;

-- Adds the values of a flow's context that an event's headers lack. Where the flow's events disagree, nobody can tell which is meant.
create or replace function mesh.with_flow_context(headers text, flow uuid) returns text language plpgsql stable
set search_path = pg_catalog, pg_temp set enable_seqscan = off as $$
declare
    own   constant jsonb := coalesce(mesh.header_context(headers), '{}');
    added jsonb;
begin
    select jsonb_object_agg(agreed.name, agreed.value) into added
    from (select c.key, min(c.value) from mesh.flow f, jsonb_each_text(f.context) c
          where f.flow_id = flow and not own ? c.key
            -- A context that contradicts the request's own may be another tenant's.
            and not exists (select from jsonb_each_text(own) o where o.value <> f.context ->> o.key)
          group by c.key having count(distinct c.value) = 1) as agreed (name, value);
    if added is null then
        return headers;
    elsif not (select c.is_valid from mesh.context_headers(own || added, null, false) c) then
        perform mesh.refuse('with that of its flow, the context would have more than 8 values, or 512 bytes of names and values');
    end if;
    return left(headers, -1) || ',' || substr(array_to_json((select c.headers from mesh.context_headers(added, null, false) c))::text, 2);
end
$$;

-- Completes the headers of a staged event. `how` is `request`, `start` for `start_flow`, or `reaction`. `continues` is what a request or
-- a timer has named as its flow. `key_field` is null if the program has not said it.
create or replace function mesh.join_flow(headers text, event_type text, key text, body text, how text, continues text,
                                          key_field text, is_entry boolean)
returns text language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    staged  constant uuid := mesh.header_flow(headers);
    is_uuid constant boolean := mesh.parse_uuid(key) is not null;
    kind    bytea;
    flow    uuid := staged;
begin
    if not is_uuid and (how <> 'reaction' or is_entry) then
        kind := mesh.kind_of_key(event_type, coalesce(key_field, mesh.field_holding(body, key)), is_entry);
    end if;
    if how = 'reaction' and is_entry then
        return mesh.with_flow_of_entry(headers, key, kind);
    elsif how = 'request' and continues is not null then
        flow := mesh.continued_flow(continues, case when continues = key then kind
                                                    else mesh.kind(mesh.noun_of(mesh.field_holding(body, continues)), null) end);
        if flow is null then
            perform mesh.refuse(format('several flows have the key %L: say which one is continued, as in %L', continues, 'order ' || continues));
        end if;
    elsif kind is not null then
        flow := mesh.find_flow(key, staged, kind, is_entry or how = 'start', false);
        if is_entry then
            perform mesh.remember_entry(kind);
        end if;
    end if;
    headers := replace(headers, '["ce-correlationid","' || staged, '["ce-correlationid","' || flow);
    if how = 'request' and (continues is not null or not is_entry) then
        headers := mesh.with_flow_context(headers, flow);
    end if;
    if flow <> staged or kind is not null or strpos(headers, '["ce-ctx') > 0 then
        perform mesh.remember_flow(flow, mesh.header_context(headers));
    end if;
    return case when how = 'reaction' then headers else mesh.with_starter(headers, flow, continues) end;
end
$$;

-- `mesh.join_flow` for an effect of a library. Most reactions have nothing to add or to remember.
create or replace function mesh.join_effect(headers text, ticket jsonb, sent mesh.sent_effect) returns text language plpgsql as $$
declare
    how       constant text := case when sent.starts_flow then 'start' when ticket ? 'root' then 'request' else 'reaction' end;
    continues constant text := case when ticket ? 'root' then coalesce(ticket ->> 'continues', ticket ->> 'flow') end;
begin
    if how = 'reaction' and sent.is_entry is not true and sent.context is null then
        return headers;
    end if;
    return mesh.join_flow(headers, sent.type, sent.key, sent.data::text, how, continues, sent.key_field, coalesce(sent.is_entry, false));
end
$$;

create or replace function mesh.remember_entry(kind bytea) returns void language sql as $$
    insert into mesh.entry_kind (kind) select remember_entry.kind
    where not exists (select from mesh.entry_kind e where e.kind = remember_entry.kind)
$$;

-- A subscriber's entry event about another key begins a flow, although its header names that of its cause. The tools cannot derive
-- the kind, so `ce-keyflow` tells them the id that later requests will have.
create or replace function mesh.with_flow_of_entry(headers text, key text, kind bytea) returns text language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    plain constant uuid := mesh.flow_id(key);
    flow  constant uuid := coalesce(mesh.with_kind(plain, kind), plain);
    cause constant uuid := mesh.header_flow(headers);
begin
    if mesh.first_namesake(cause) = mesh.first_namesake(plain) then
        return headers;
    elsif kind is not null then
        perform mesh.remember_entry(kind);
        headers := left(headers, -1) || ',["ce-keyflow","' || flow || '"]]';
    end if;
    if kind is not null or strpos(headers, '["ce-ctx') > 0 then
        perform mesh.remember_flow(flow, mesh.header_context(headers));
    end if;
    return headers;
end
$$;

-- A request starts flows from the one that it continues, or else from that of its first event. It has staged that id without a kind.
create or replace function mesh.with_starter(headers text, flow uuid, continues text) returns text language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    staged  constant uuid := nullif(left(split_part(headers, '["ce-startedby","', 2), 36), '');
    starter uuid := nullif(current_setting('mesh.request_flow', true), '');
    setting text;
begin
    if strpos(headers, '["ce-causationid"') = 0 then
        setting := set_config('mesh.request_flow', flow::text, true);
    end if;
    if staged is null then
        return headers;
    elsif continues is not null then
        starter := mesh.continued_flow(continues, null);
    elsif strpos(headers, '["mesh-hops","1"]') = 0 or mesh.first_namesake(starter) <> mesh.first_namesake(staged) then
        starter := null;
    end if;
    return replace(headers, '["ce-startedby","' || staged, '["ce-startedby","' || coalesce(starter, staged));
end
$$;
