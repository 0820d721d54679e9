alter table flow_state add column is_scheduled boolean not null default false;
comment on column flow_state.is_scheduled is 'Whether OrderOverdue is scheduled for the deadline; 0.5.0 and earlier polled for it';
