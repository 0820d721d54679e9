-- A saga's state outlives the records of its steps, so it has to name its flow itself.
alter table mesh.saga_state add column flow_id uuid;
comment on column mesh.saga_state.flow_id is
    'The flow of its last step, by which an erasure finds it; null if 0.6.0 or an earlier release has run that step';
comment on column mesh.saga_state.version is
    'The version of the type that wrote the state; negated once its personal fields have expired';
comment on column mesh.saga_state.quiet_from is
    'Null until the saga ends. Then its last step or last scheduled event, and infinity once it was examined for personal fields';
