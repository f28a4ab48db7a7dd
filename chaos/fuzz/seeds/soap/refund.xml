<?xml version="1.0" encoding="utf-8"?>
<s:Envelope xmlns:s="http://schemas.xmlsoap.org/soap/envelope/"><s:Header><h s:mustUnderstand="1" s:actor="urn:other"/></s:Header><s:Body><RefundPayment xmlns="urn:agora:financial:v1"><transaction_id><![CDATA[<t>]]></transaction_id><refund_id>r<!-- c --></refund_id><amount_cents>7</amount_cents></RefundPayment></s:Body></s:Envelope>
