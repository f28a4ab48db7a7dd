create table items(id int primary key, price int, quantity bigint check (quantity >= 0));
create table carts(buyer int, item int, quantity int, primary key (buyer, item));
create table orders(id bigserial primary key, key uuid unique, buyer int, item int, quantity int, price int, paid bool);
create index on orders(buyer, id); create index on orders(item, id);
create table charges(id bigint primary key, amount int);
insert into items select n, 100 + n, 1e9 from generate_series(0, 31) n;
