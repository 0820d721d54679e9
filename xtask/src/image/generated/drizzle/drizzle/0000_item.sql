create table item (name text primary key);
