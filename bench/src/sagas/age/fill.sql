-- Writes what a service keeps of the temporary tables past_event and past_flow. An empty line ends a transaction.
do $$ begin
    for ago in 1..(select current_date - min(began)::date from past_flow) loop
        perform mesh.ensure_partitions(-ago);
        commit;
    end loop;
    perform mesh.ensure_partitions(0);
end $$;

insert into mesh.key_version (partition_key, version) select id, 1 from past_flow;
insert into mesh.saga_state (saga, key, state, quiet_from)
select 'past', id, '{}', case when not rests then next_at end from past_flow;
insert into mesh.scheduled (due_at, event, partition_key, flow_id, emitter, event_ids, subjects, event_types, headers, payloads)
select next_at + interval '1 hour', 'bench.renewal_due', id, id, 'renew', array[id], '{evt.bench.renewal_due.v1.0}',
       '{bench.renewal_due.v1}', array[repeat('h', 600)], array['{}'::bytea]
from past_flow where rests;
insert into mesh.outbox_sent (bucket_group, seq, event_id, subject, event_type, partition_key, key_version, headers, payload,
                              occurred_at, created_at, attempts, stream, stream_created, stream_sequence, sent_at)
select 0, -sequence, id, 'evt.bench.paid.v1.0', 'bench.paid.v1', flow, 1, repeat('h', 600), '{}',
       at, at, 0, 'EVT', stream_created, sequence, at
from past_event where sequence > 0;
update mesh.reconcile_state set verified_at = now(), stream_created = (select min(stream_created) from past_event);

-- These tables also get a day of expired rows, for the janitor to remove.
insert into mesh.inbox (event_id, subscriber, settled_at)
select id, 'past', at from past_event where at > now() - interval '29 days';
insert into mesh.saga_step (event_id, subscriber, saga, key, state, version, steps, handled_at)
select id, 'past', 'past', flow, '{}', 1, 1, at from past_event where at > now() - interval '29 days';
insert into mesh.request (event_id, request, recorded_at)
select id, repeat('r', 200), began from past_flow where began > now() - interval '15 days' and current_database() = 'orders';
insert into mesh.idempotency (operation, key, fingerprint, root_id, status, headers, body, created_at)
select 'past', id, '', id, 202, '[]', '{}', began from past_flow
where began > now() - interval '8 days' and current_database() = 'orders';

-- The janitor would have dropped these partitions day by day.
do $$ begin
    while coalesce(mesh.drop_partition('outbox_sent', now() - interval '14 days'),
                   mesh.drop_partition('inbox', now() - interval '28 days')) is not null loop
        commit;
    end loop;
end $$;

vacuum (analyze) mesh.key_version, mesh.saga_state, mesh.scheduled, mesh.outbox_sent, mesh.inbox, mesh.saga_step, mesh.request,
                 mesh.idempotency;

-- The vacuum has read the whole inbox for its block range index, which must not count against the janitor.
select pg_stat_force_next_flush();

select pg_stat_reset()
