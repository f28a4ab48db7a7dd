<?xml version="1.0" encoding="utf-8"?>
<s:Envelope xmlns:s="http://schemas.xmlsoap.org/soap/envelope/"><s:Body><AuthorizePaymentResponse xmlns="urn:agora:financial:v1"><approved>true</approved><authorization_id>a</authorization_id></AuthorizePaymentResponse></s:Body></s:Envelope>
