-- Postponed deliveries.

alter table mesh.dead_letter add column retry_delay double precision;
comment on column mesh.dead_letter.retry_delay is 'The seconds from which retry_at was computed. A much later retry_at means that the clock was set back';
