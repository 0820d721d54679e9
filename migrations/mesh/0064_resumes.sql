-- Who has resumed a subscriber and why, for the operator whose own pause or resume comes too late.

alter table mesh.subscriber add column resumed_at timestamptz, add column resumed_by text, add column resume_reason text;
comment on column mesh.subscriber.resumed_at is 'When its last pause ended';
