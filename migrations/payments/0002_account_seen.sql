-- A capture needs the balance that a charge was decided by, and a decline leaves no entry in the ledger.
alter table payment add column account_seen jsonb;
comment on column payment.account_seen is 'The balance that the charge or decline was decided by; null when no account was read';
