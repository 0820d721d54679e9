-- What a cron schedule needs in order to wait for its previous run, and to tell missed runs from others.

alter table mesh.cron add column deliveries jsonb, add column undeclared_at timestamptz, add column set_back_from timestamptz;
comment on column mesh.cron.deliveries is 'The deliveries of the latest run to the service itself, until they have finished';
comment on column mesh.cron.undeclared_at is 'Set by a build that lacks the schedule, and cleared by one that has it';
comment on column mesh.cron.set_back_from is 'The time that the schedule had reached when the clock was last set back';
