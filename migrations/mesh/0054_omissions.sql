-- Work that a service could not make up, which `meshctl doctor` reports.

alter table mesh.cron add column omission text, add column omitted_at timestamptz;
comment on column mesh.cron.omission is 'The latest missed runs that were too many to be made up';

alter table mesh.rebuild add column omission text;
comment on column mesh.rebuild.run is 'Run 0 fills a new subscriber: it resets nothing, and applies only what the inbox lacks';
comment on column mesh.rebuild.omission is 'What the stream no longer had for run 0';
