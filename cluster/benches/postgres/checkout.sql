-- One checkout, for pgbench. Each statement commits: add, view, reserve, charge, complete.
\set item :client_id % :items
insert into carts select :client_id, id, 1 from items where id = :item and quantity > 0 on conflict (buyer, item) do update set quantity = carts.quantity + 1;
select * from carts join items on id = item where buyer = :client_id;
with held as (update items set quantity = quantity - 1 where id = :item returning *) insert into orders(key, buyer, item, quantity, price, paid) select gen_random_uuid(), :client_id, id, 1, price, false from held returning id \gset
insert into charges values (:id, 100);
with emptied as (delete from carts where buyer = :client_id) update orders set paid = true where id = :id;
