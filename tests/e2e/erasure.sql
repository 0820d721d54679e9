-- Puts {value} into the tables that the shop leaves empty, in several spellings.
insert into mesh.scheduled (due_at, event, partition_key, flow_id, emitter, event_ids, subjects, event_types, headers, payloads)
values (now() + interval '1 year', 'orders.reminded', 'later', gen_random_uuid(), 'test', array[gen_random_uuid()],
        '{evt.orders.reminded.v1.0}', '{orders.reminded.v1}', array['[]'], array['{"to":"{value}"}'::bytea]);

insert into mesh.outbox_dead
    (bucket_group, seq, event_id, subject, event_type, partition_key, key_version, headers, payload, occurred_at, created_at, attempts, error)
values (0, 0, gen_random_uuid(), 'evt.orders.reminded.v1.0', 'orders.reminded.v1', 'held', 1, '[]', '{}', now(), now(), 10, 'refused {value}');
insert into mesh.outbox (bucket_group, event_id, subject, event_type, partition_key, key_version, headers, payload)
values (0, gen_random_uuid(), 'evt.orders.reminded.v1.0', 'orders.reminded.v1', 'held', 2, 'unpublishable', '"{value}"');

insert into mesh.delivery_attempt (event_id, subscriber, attempts, history) values (gen_random_uuid(), 'a', 1, '["no {value}"]');
insert into mesh.held_event values (gen_random_uuid(), 'a', gen_random_uuid(), 'orders.reminded.v1', 'k', '\xff20'::bytea || '{value}', 1);
insert into mesh.call (event_id, subscriber, attempts, result) values (gen_random_uuid(), 'a', 1, upper('"{value}"'));
insert into mesh.found_rows (event_id, handler, tables) values (gen_random_uuid(), 'a', '{"account": {"found": [{"id": "{value}"}]}}');
insert into mesh.saga_step (event_id, subscriber, saga, key, state, version, steps) values (gen_random_uuid(), 'a', 'trip', '{value}', '{}', 1, 1);
insert into mesh.key_version values ('customer-{value}', 3);
insert into mesh.idempotency (operation, key, fingerprint, root_id, status, headers, body)
values ('sign-up', '{value}', '', gen_random_uuid(), 201, '[]', '');

-- Enough states for several ranges of blocks. Every hundredth holds the value.
insert into mesh.saga_state (saga, key, state)
select 'trip', n, json_build_array(repeat('x', 200), case when n % 100 = 0 then '{value}' end) from generate_series(1, 3000) n;

with operation as (
    insert into mesh.operation (operation_id, token, action, reason, requested_by, rate_per_second, state, finished_at)
    values (gen_random_uuid(), gen_random_uuid(), 'redrive', 'for {value}', 'kim', 1, 'finished', now())
    returning operation_id
)
insert into mesh.operation_item (operation_id, position, member, event_id, outcome, detail, error)
select operation_id, 1, 1, gen_random_uuid(), 'failed', 'no {value}', 'no {value}' from operation;
