-- The functions that a library calls for a delivery or a request that comes alone. Each handles the ordinary case itself, with scalar
-- values. It leaves anything else, and so every refusal, to its general path before it has changed anything.
--
-- PL/pgSQL prepares each expression again in every transaction, and that is most of what a lone step costs. So these functions
-- evaluate few and small expressions, and assign a result where `perform` would start a query. A differential test holds both paths
-- to the same rows, settings and refusals.

-- The claim of a library, which `mesh.apply` or `mesh.apply_batch` ends. Ordinary is the first attempt at one new delivery, whose key
-- is not blocked. For a step it also returns what `mesh.lock_saga` would.
create or replace function mesh.claim_all(deliveries text) returns text language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan set enable_seqscan = off as $$
declare
    list       constant jsonb := case when starts_with(deliveries, '["{') then deliveries::jsonb end;
    line       constant text := case when jsonb_array_length(list) = 1 then list ->> 0 end;
    ticket     constant jsonb := line;
    own_name   constant text := ticket ->> 'subscriber';
    occurrence constant text := ticket ->> 'occurrence';
    setting    text;
begin
    if own_name is not null and occurrence is not null and ticket -> 'attempt' = '1'
       and not ticket ?| '{letter,reset,rebuild,redo,rehearsal,batch}'
       and ticket ->> 'server' = extract(epoch from pg_postmaster_start_time())::text
       and (not ticket ? 'incarnation' or ticket ->> 'incarnation' = mesh.incarnation()) then
        insert into mesh.inbox (event_id, subscriber, content)
        select occurrence::uuid, own_name, (ticket ->> 'content')::bigint
        where not exists (select from mesh.must_wait(own_name, ticket ->> 'key', occurrence::uuid))
          and not exists (select from mesh.subscriber s where s.name = own_name and s.paused_at is not null)
        on conflict do nothing;
        if found then
            setting := mesh.await_apply();
            setting := mesh.remember_delivery(ticket);
            setting := set_config('mesh.deliveries', set_config('mesh.delivery', line, true), true);
            if current_setting('idle_in_transaction_session_timeout') = '0' then
                setting := set_config('idle_in_transaction_session_timeout', ticket ->> 'timeout_ms', true);
            end if;
            return concat('[{"seed":"', mesh.seed_of(ticket), '"',
                          case when ticket ? 'step' then ',"saga":' || mesh.lock_ordinary(ticket -> 'step') end, '}]');
        end if;
    end if;
    return mesh.claim_general(deliveries);
end
$$;
comment on function mesh.claim_all is 'Claims the deliveries of one request of the sidecar, in the transaction of the caller';

-- Locks and returns the state of a step. It relies on the settings of `mesh.claim_all`.
create or replace function mesh.lock_ordinary(step jsonb) returns text language plpgsql as $$
declare
    locked constant mesh.saga_state := mesh.lock_saga_row(step ->> 'saga', step ->> 'key');
begin
    return json_build_object('key', locked.key, 'state', locked.state, 'version', locked.version);
end
$$;

-- It has no settings of its own, because the deferred triggers of a rehearsal have to see the caller's, as they would at a commit.
create or replace function mesh.apply(work text) returns text language plpgsql as $$
declare
    answer constant text := mesh.apply_ordinary(work);
begin
    if answer is not null then
        return answer;
    end if;
    set constraints all immediate;
    return pg_catalog.json_build_object('commit', false, 'answer', pg_catalog.json_build_object(
        'events', mesh.finish_rehearsal(pg_catalog.current_setting('mesh.delivery')::pg_catalog.jsonb)));
end
$$;
comment on function mesh.apply is 'Publishes, schedules and cancels for the claimed deliveries or request, and stores the reply';

-- Ordinary is one delivery or one request, with at most one effect that `mesh.publish_ordinary` takes.
create or replace function mesh.apply_ordinary(work text) returns text language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan as $$
declare
    line    constant text := current_setting('mesh.delivery', true);
    ticket  constant jsonb := case when starts_with(line, '{') and not mesh.has_bad_escape(work) then line::jsonb end;
    lists   constant json := case when not ticket ?| '{outer,redo,rehearsal}' then work::json -> 'effects' end;
    list    constant json := case when lists -> 1 is null then lists -> 0 end;
    event   uuid;
    guard   refcursor := 'mesh_awaits_apply';
    setting text;
begin
    if json_typeof(list) = 'array' and list -> 1 is null
       and (ticket ? 'root' and not ticket ? 'id' or line = current_setting('mesh.deliveries', true)) then
        if list -> 0 is not null then
            event := mesh.publish_ordinary(ticket, list -> 0);
            if event is null then
                return mesh.apply_general(work);
            end if;
        end if;
        if ticket ? 'root' then
            setting := mesh.finish_request(ticket, work::json -> 'reply', event);
        else
            setting := set_config('mesh.deliveries', '', true);
        end if;
        close guard;
        return '{"commit":true}';
    end if;
    return mesh.apply_general(work);
end
$$;

-- Publishes a valid event that has no context and one version, and returns its id. Otherwise it does nothing, and returns null. It
-- relies on the settings of `mesh.apply_ordinary`.
create or replace function mesh.publish_ordinary(ticket jsonb, effect json) returns uuid language plpgsql as $$
declare
    sent        constant mesh.sent_effect := json_populate_record(null::mesh.sent_effect,
                                                                  case when json_typeof(effect) = 'object' then effect end);
    revision    constant integer := coalesce(sent.revision, 1);
    service     constant text := ticket ->> 'service';
    emitter     text := ticket ->> 'emitter';
    handler     constant text := split_part(emitter, '@', 1);
    root        constant uuid := ticket ->> 'root';
    caused_by   constant uuid := ticket ->> 'id';
    flow        uuid := ticket ->> 'flow';
    traceparent constant text := ticket ->> 'traceparent';
    hops        integer := 0;
    occurrence  uuid;
    id          uuid;
    more        text[];
    headers     text;
    setting     text;
begin
    if (sent."do" = 'publish' and num_nonnulls(sent.older, sent.context, sent.delay_ms, sent.due_at) = 0 and sent.starts_flow is not true
        and not ticket ?| '{inherited,gave_up}' and coalesce(current_setting('mesh.context', true), '') = ''
        and current_setting('transaction_isolation') = 'read committed'
        and mesh.event_problem(ticket, service, sent.type, sent.key, sent.data, emitter, revision) is null
        and mesh.declaration_problem(sent.type, case when root is not null then handler end, sent.data) is null) is not true then
        return null;
    elsif root is null then
        hops := (ticket ->> 'hops')::integer + 1;
    else
        flow := coalesce(flow, mesh.flow_id(sent.key));
    end if;
    perform from mesh.held_event limit 1;
    if found or (hops <= 32 and flow <> '00000000-0000-0000-0000-000000000000') is not true then
        return null;
    end if;

    -- A request's first event is counted too, although it has the request's own id.
    occurrence := coalesce(root, (ticket ->> 'occurrence')::uuid);
    occurrence := mesh.next_occurrence(occurrence, concat(service, '/', handler));
    occurrence := coalesce(root, occurrence);
    id := mesh.version_id(occurrence, substr(split_part(sent.type, '.', 3), 2)::integer);
    emitter := concat(service, '/', emitter, case when emitter = handler then '@0' end);
    if root is not null then
        more := case when ticket ? 'digest' then array[['ce-requestdigest', ticket ->> 'digest']] end;
        setting := set_config('mesh.delivery', (ticket || jsonb_build_object('id', id))::text, true);
    end if;
    headers := mesh.spell_headers(id, occurrence, sent.type, revision, sent.key, flow, emitter, hops, caused_by, traceparent, more);
    if root is not null or sent.is_entry then
        headers := mesh.join_effect(headers, ticket, sent);
    end if;
    return mesh.insert_event(id, sent.type, sent.key, mesh.bucket(sent.key), headers, sent.data::text);
end
$$;

-- `mesh.apply` and `mesh.save_saga` in one call, for a step whose claim has returned its `saga`. `outcome` has that `key`, and the
-- `state`, `version` and `ended` that the step has left. Ordinary is a step that leaves a state, unless it ends a saga that has a deadline.
create or replace function mesh.apply_step(work text, outcome text) returns text language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan set enable_seqscan = off as $$
declare
    ticket      constant jsonb := nullif(current_setting('mesh.delivery', true), '');
    applied     constant text := mesh.apply_ordinary(work);
    saga_name   constant text := ticket #>> '{step,saga}';
    saga_left   constant json := outcome;
    own_key     constant text := saga_left ->> 'key';
    new_state   constant json := saga_left -> 'state';
    has_ended   constant boolean := saga_left ->> 'ended';
    is_ordinary boolean := json_typeof(new_state) = 'object';
    fields      text[];
begin
    if has_ended then
        perform from mesh.scheduled s where s.partition_key = any (mesh.spellings(own_key) || (ticket #>> '{step,key}')) limit 1;
        is_ordinary := is_ordinary and not found;
        if ticket #> '{step,keyed_by_field}' = '[]' then
            fields := '{}';
        else
            fields := array(select jsonb_array_elements_text(ticket #> '{step,keyed_by_field}'));
        end if;
    end if;
    if is_ordinary then
        insert into mesh.saga_step (saga, subscriber, event_id, key, state, version, steps)
        select s.saga, ticket ->> 'subscriber', (ticket ->> 'occurrence')::uuid, s.key, s.state, s.version, s.steps
        from mesh.saga_state s where s.saga = saga_name and s.key = own_key
        on conflict do nothing;
        if found then
            update mesh.saga_state s
            set state = new_state, version = (saga_left ->> 'version')::integer, steps = s.steps + 1, keyed_by_field = fields,
                quiet_from = case when has_ended then now() end, flow_id = (ticket ->> 'flow')::uuid
            where s.saga = saga_name and s.key = own_key;
            return applied;
        end if;
    end if;
    perform mesh.save_sagas(array[mesh.claimed_step()], array[saga_left]);
    return applied;
end
$$;
comment on function mesh.apply_step is 'Applies the effects of the claimed step, and stores the state that it has left';
