-- An effect `publish` with `starts_flow` begins a flow of its own. `mesh.apply` is otherwise as it was.

-- The headers of a staged event as the first of its key's flow, which the flow `starter` has started.
create function mesh.in_own_flow(headers text, key text, starter uuid) returns text language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    flow  constant uuid := mesh.flow_id(key);
    lines text[];
begin
    if flow = '00000000-0000-0000-0000-000000000000' then
        perform mesh.refuse(format('the key %s of the first event of a flow is the nil UUID', key));
    end if;
    select array_agg(array[pair ->> 0, case pair ->> 0 when 'ce-correlationid' then flow::text else pair ->> 1 end] order by place)
    into lines from json_array_elements(headers::json) with ordinality as _ (pair, place);
    return array_to_json(lines || case when starter <> flow then array[['ce-startedby', starter::text]] end);
end
$$;

-- A role that was granted the functions one by one keeps publishing. This part writes nothing.
grant execute on function mesh.in_own_flow to public;

create or replace function mesh.apply(work text) returns text language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan as $$
declare
    current    constant text := coalesce(current_setting('mesh.delivery', true), '');
    ticket     constant jsonb := nullif(current, '');
    context    constant text := coalesce(current_setting('mesh.context', true), '');
    is_request constant boolean := ticket ? 'root';
    tickets    constant text[] := case when is_request then array[current]
                                       else string_to_array(current_setting('mesh.deliveries', true), chr(10)) end;
    is_held    boolean;
    own        jsonb;
    place      bigint;
    ordinal    integer;
    checked    text;
    schema     jsonb;
    problem    text;
    lists      json;
    reply      json;
    effect     record;
    staged     record;
    delay      interval;
    newest     mesh.staged;
    versions   mesh.staged[];
    version    mesh.staged;
    events     mesh.staged[];
    setting    text;
begin
    if mesh.has_bad_escape(work) then
        perform mesh.refuse('an event or the reply has a NUL character or a lone surrogate in a string');
    end if;
    select w.effects, w.reply into lists, reply from json_to_record(work::json) as w (effects json, reply json);
    if (json_typeof(lists) = 'array' and json_array_length(lists) = nullif(cardinality(tickets), 0)) is not true then
        raise exception 'mesh.apply: call it once after mesh.claim_all or mesh.claim_request, in the same transaction, with one list '
                        'of `effects` for each delivery' using errcode = 'object_not_in_prerequisite_state';
    end if;

    for effect in
        select l.place, e.* from json_array_elements(lists) with ordinality as l (list, place),
             json_to_recordset(l.list) as e ("do" text, type text, revision integer, key text, data json, older json, context jsonb,
                                             delay_ms numeric, due_at timestamptz, event text, starts_flow boolean)
    loop
        -- Only in a batch can no trigger publish, so that the events can be counted here. A request's ticket gains its first event.
        if cardinality(tickets) = 1 then
            own := current_setting('mesh.delivery');
        elsif place is distinct from effect.place then
            place := effect.place;
            own := tickets[place];
            ordinal := 0;
        end if;
        if own = 'false' then
            perform mesh.refuse('a delivery that mesh.claim_all has not claimed can have no effects');
        elsif effect.starts_flow and effect."do" <> 'publish' then
            perform mesh.refuse('only `publish` can have `starts_flow`');
        elsif effect."do" = 'cancel' then
            perform mesh.cancel_scheduled(effect.event, effect.key);
            continue;
        elsif (effect."do" = 'publish' and num_nonnulls(effect.delay_ms, effect.due_at) = 0
               or effect."do" = 'schedule' and num_nonnulls(effect.delay_ms, effect.due_at) = 1
                  and coalesce(effect.delay_ms between 0 and 3e13, effect.due_at between '0001-01-01Z' and '9999-12-31Z')) is not true then
            perform mesh.refuse('an effect is `publish`, `cancel`, or `schedule` with a `delay_ms` from 0 or a `due_at`');
        end if;
        if effect.context is not null then
            perform mesh.set_context(c.key, c.value) from jsonb_each_text(effect.context) c;
        end if;
        delay := make_interval(secs => effect.delay_ms / 1000);
        staged := mesh.stage_under(own, ordinal, effect.type, effect.key, effect.data, null, 'sql', coalesce(effect.revision, 1),
                                   effect.due_at, delay);
        if ordinal is not null then
            ordinal := ordinal + 1;
            if checked is distinct from effect.type then
                checked := effect.type;
                select e.schema into schema from mesh.declaration d, mesh.declared_event e
                where e.event_type = checked and (d.paused_until is null or d.paused_until < now());
            end if;
            problem := mesh.schema_problem(effect.data::jsonb, schema, 'body');
            if problem is not null then
                perform mesh.refuse('the schema of ' || checked || ' refuses this body: ' || problem);
            end if;
        end if;
        if effect.context is not null then
            setting := set_config('mesh.context', context, true);
        end if;
        newest := row(staged.id, effect.type, effect.key, staged.bucket, staged.headers, effect.data::text);
        if effect.starts_flow then
            -- A request that continues no flow is in that of its first event.
            newest.headers := mesh.in_own_flow(newest.headers, effect.key,
                                               coalesce((own ->> 'flow')::uuid, mesh.flow_id((events[1]).key)));
        end if;
        versions := array[newest];
        if effect.older is not null then
            versions := array(select mesh.older_version(own, newest, older) from json_array_elements(effect.older) as older) || versions;
        end if;
        if effect."do" = 'schedule' then
            -- When a lost delivery is repeated, a delay counts from its original time.
            perform mesh.schedule_staged(
                versions, coalesce(effect.due_at, coalesce((ticket #>> '{redo,time}')::timestamptz, clock_timestamp()) + delay),
                staged.flow, staged.caused_by, staged.emitter);
            continue;
        end if;
        if is_held is null then
            is_held := exists (select from mesh.held_event);
        end if;
        foreach version in array versions loop
            if not is_held or not mesh.settle_held(version) then
                events := array_append(events, version);
            end if;
        end loop;
    end loop;
    if events is not null then
        perform mesh.insert_staged(events);
    end if;

    if ticket ? 'outer' then
        setting := set_config('mesh.delivery', ticket ->> 'outer', true);
        if ticket ->> 'outer' <> '' then
            return '{"commit":true}';
        end if;
    elsif is_request then
        -- A trigger may have published the first event.
        perform mesh.finish_request(ticket, reply, coalesce((ticket ->> 'id')::uuid, (events[1]).id));
    else
        setting := set_config('mesh.deliveries', '', true);
        if ticket ? 'redo' then
            perform mesh.finish_redo(ticket);
        elsif ticket ? 'rehearsal' then
            return json_build_object('commit', false, 'answer', json_build_object('events', mesh.finish_rehearsal(ticket)));
        end if;
    end if;
    if 'false' <> any (tickets) then
        execute 'close mesh_awaits_apply';
    end if;
    return '{"commit":true}';
end
$$;
